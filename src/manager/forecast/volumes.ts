/** Starts the moves and failovers of a node's volumes in the draft. */
import type { VolumeFate } from '../../../proto/gen/forecast.ts'
import { Takeover, type Volume } from '../../../proto/gen/objects.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import { REPLICATED } from '../../shared/volumes/drivers.ts'
import { volumeKeys } from '../store/index.ts'
import { hostnameOf } from '../volumes/binding.ts'
import { awaitsStart, findFailoverNode } from '../volumes/failovers.ts'
import { servicesUsing } from '../volumes/mounts.ts'
import { groupOf, needsMove, planMove, startMove } from '../volumes/moves.ts'
import { abortOperation, destinationOf, startOperation } from '../volumes/operations.ts'
import type { Scenario } from './scenario.ts'

export function forecastVolumes(scenario: Scenario, nodeId: string): readonly VolumeFate[] {
  const { draft, nodeIds, event, obstacle, nowMs } = scenario
  const fails = event === 'failure'
  const listOwned = (): readonly Volume[] =>
    draft.byName('volume', volumeKeys.node(nodeId)).filter((volume) => volume.nodeId === nodeId && !volume.removing)
  if (fails)
    for (const { operation } of listOwned()) if (operation) abortOperation(draft, operation.id, '', nowMs, true)
  const reasons = new Map<string, string | undefined>()
  for (const { id } of listOwned()) {
    // It may have left with the group of an earlier volume.
    const volume = draft.get('volume', id)
    if (volume !== undefined && destinationOf(volume) === nodeId)
      reasons.set(id, obstacle ?? (fails ? failOver(scenario, volume) : move(scenario, volume)))
  }
  return listOwned().map((volume) => {
    const { id, sizeBytes } = volume
    // Several nodes can each have a volume of one name.
    const name = nodeIds.length > 1 ? `${volume.name}@${hostnameOf(draft, nodeId)}` : volume.name
    return destinationOf(volume) === nodeId
      ? { name, sizeBytes, hostname: '', reason: reasons.get(id) ?? '' }
      : { name, sizeBytes, hostname: hostnameOf(draft, destinationOf(volume)), reason: '' }
  })
}

/** Returns why the volume stays, or undefined if its move has started. */
function move({ draft, nowMs, random }: Scenario, volume: Volume): string | undefined {
  if (!needsMove(draft, volume))
    return servicesUsing(draft, volume).length === 0 ? 'no service uses it' : 'its service does not take it along'
  const group = groupOf(draft, volume)
  const plan = planMove(draft, group, nowMs)
  if (plan.kind === 'undecided') return 'it is being changed, or a node is connecting; ask again in a moment'
  if (plan.kind === 'impossible') {
    draft.update('volume', { ...volume, unmovable: plan.reason })
    return plan.reason
  }
  startMove(draft, group, { id: newClusterObjectId(random), nodeId: plan.target.id, automatic: true, nowMs })
  return undefined
}

/** Returns why the volume stays, or undefined if its failover has started. */
function failOver({ draft, random }: Scenario, volume: Volume): string | undefined {
  if (volume.driver?.name !== REPLICATED) return 'this node has the only copy'
  const nodeId = findFailoverNode(draft, volume)
  const notice = volume.replication?.notice ?? ''
  if (nodeId === undefined) return `no replica may take over by itself${notice === '' ? '' : `: ${notice}`}`
  if (awaitsStart(draft, volume)) return 'its services are stopped, so its failover waits for their start'
  const volumes = groupOf(draft, volume).volumes.filter(({ removing }) => !removing)
  const kind = { $case: 'takeover', value: Takeover.create() } as const
  startOperation(draft, volumes, { id: newClusterObjectId(random), nodeId, kind, fenced: true })
  return undefined
}
