/** The parts of a plan about data on nodes that the constraints of a service exclude. */
import { Service, type ReleaseService, type ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { ADMIN } from '../../../../shared/access/index.ts'
import { findLostReplicas } from '../../../replication/groups.ts'
import { volumeKeys, type ReadView } from '../../../store/index.ts'
import { listUntrustedVolumes } from '../../../volumes/binding.ts'
import { toUser, trackedMounts } from '../../../volumes/mounts.ts'
import { adviseOnUntrusted, formatUntrusted, withAcceptance } from '../../../volumes/provenance.ts'
import type { UntrustedVolume } from '../../../volumes/provenance.ts'
import type { Draft } from './draft.ts'
import { replicasOf } from '../model/specs.ts'

/** Limited because planning blocks the leader. An affected task in a later slot waits, and reports the reason. */
const MAX_CHECKED_SLOTS = 10

/**
 * Asks before a service uses a volume from a node that its constraints exclude, and warns about lost replicas.
 * @throws failed-precondition `untrusted-volume` for a deployer, because only an admin can consent
 */
export function planExcludedNodes(draft: Draft, services: readonly ReleaseService[]): void {
  const { view } = draft.writer
  for (const { name, spec, before } of services) {
    if (!spec?.task?.placement?.constraints.length) continue
    for (const untrusted of listUntrusted(view, name, spec)) askAboutVolume(draft, name, untrusted)
    for (const volume of view.byName('volume', volumeKeys.service(name))) {
      const lost = before && findLostReplicas(view, volume, before)
      if (lost !== undefined) draft.report({ kind: 'lost-replicas', volume: volume.name, ...lost })
    }
  }
}

function listUntrusted(view: ReadView, name: string, spec: ServiceSpec): Iterable<UntrustedVolume> {
  // The service may be missing, because `pre_start` jobs have already been removed from the draft.
  const [service = { ...Service.create(), spec }] = view.byName('service', name)
  const isPerSlot = trackedMounts(spec.task).some(({ source }) => source.includes('.Task.Slot'))
  const slots = isPerSlot ? Math.min(replicasOf(spec) ?? 1, MAX_CHECKED_SLOTS) : 1
  const found = Array.from({ length: slots }, (_, index) => listUntrustedVolumes(view, toUser(service, index + 1)))
  return new Map(found.flat().map((each) => [each.volume.id, each])).values()
}

function askAboutVolume(draft: Draft, serviceName: string, untrusted: UntrustedVolume): void {
  const { stack, deployerId } = draft.writer
  const { id, name } = untrusted.volume
  const problem = formatUntrusted(untrusted, serviceName)
  if (deployerId !== ADMIN) draft.report({ kind: 'untrusted-volume', problem, advice: adviseOnUntrusted(untrusted) })
  else draft.report({ kind: 'trust-node', service: serviceName, volume: name, volumeId: id, problem })
  draft.prepare(`volume ${name}`, (actor) => {
    const current = actor.view.get('volume', id)
    if (current !== undefined) actor.view.update('volume', withAcceptance(current, stack))
  })
}
