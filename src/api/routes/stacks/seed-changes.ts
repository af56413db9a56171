/** Asks the nodes what the project's files would change in their volumes. See docs/design/volumes.md#seeds. */
import { SeedChange as Report, type DesiredStack } from '../../../../proto/gen/releases.ts'
import { containerIn } from '../../../shared/service-spec/lookups.ts'
import type { SentRelease } from '../../../shared/api-types/releases.ts'
import { NO_VERSION } from '../../../shared/api-types/seed-changes.ts'
import { isSeedManifest, type SeedManifest, type SeedOrder, type SeedVersion } from '../../../shared/api-types/seeds.ts'
import { ignoreFailedRequest, unlessMalformed } from '../../../shared/base/errors.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import { SEED_REPORTS, SEED_TIMEOUT_MS } from '../../../shared/peer/calls/volumes.ts'
import type { Peers } from '../../../shared/peer/index.ts'
import { readMessage, sendMessage } from '../../../shared/peer/messages.ts'
import type { ControlClient } from '../../control-client.ts'
import { badRelease } from '../../convert/releases.ts'

export interface SeedChangeDeps {
  readonly control: Pick<ControlClient, 'listVolumes' | 'listServices'>
  readonly peers: Pick<Peers, 'stream'>
}

interface VolumeCopy {
  readonly name: string
  readonly nodeId: string
}

/**
 * Returns an entry for each copy of a volume, and each version that it may get. The leader uses only the entries of
 * volumes that the user may mount. A copy is reported as unknown if its node fails or reaches a limit.
 *
 * @param deployment undefined for a rollback, whose specs only the leader knows
 */
export async function findSeedChanges(
  deps: SeedChangeDeps,
  stack: string,
  deployment: { readonly desired: DesiredStack; readonly sent: SentRelease } | undefined,
  signal: AbortSignal,
): Promise<readonly Report[]> {
  const filters = { label: { values: [`${STACK_LABEL}=${stack}`] } }
  const services = deployment?.desired.services ?? (await deps.control.listServices({ filters }, signal)).services
  const mounts = services.flatMap(({ spec }) => containerIn(spec?.task)?.mounts ?? [])
  const seeded = new Map(mounts.flatMap(({ source, volume }) => (volume?.seed ? [[source, volume.seed] as const] : [])))
  if (seeded.size === 0) return []
  const sent = new Map(deployment?.sent.SeedFiles?.map((list) => [list.Volume, toVersion(list)]))
  const { volumes } = await deps.control.listVolumes({ filters }, signal)
  const copies = volumes.flatMap(({ volume }) => (volume && seeded.has(volume.name) && !volume.removing ? volume : []))
  const limited = AbortSignal.any([signal, AbortSignal.timeout(SEED_TIMEOUT_MS)])
  const changes = copies.map(async ({ name, nodeId }): Promise<readonly Report[]> => {
    const version = seeded.get(name)?.image === '' ? NO_VERSION : sent.get(name)
    const order = deployment ? { isRollback: false, version } : { isRollback: true }
    try {
      return await compare(deps, { name, nodeId }, order, limited)
    } catch (error) {
      signal.throwIfAborted()
      if (!limited.aborted) ignoreFailedRequest(error)
      return [Report.create({ volume: name, isUnknown: true })]
    }
  })
  return (await Promise.all(changes)).flat()
}

/** @throws invalid-argument `bad-release` */
function toVersion({ Files, Manifest }: NonNullable<SentRelease['SeedFiles']>[number]): SeedVersion {
  const files = Files.map(([path = '', entry = '']) => [path, entry] as const)
  if (Manifest === undefined) return { image: '', files }
  const manifest = unlessMalformed(() => JSON.parse(Manifest) as Partial<SeedManifest> | null)
  if (!isSeedManifest(manifest)) throw badRelease('SeedFiles[].Manifest', "must be the JSON of a seed's manifest")
  return { image: '', files, manifest }
}

async function compare(
  { peers }: SeedChangeDeps,
  { name, nodeId }: VolumeCopy,
  order: SeedOrder,
  signal: AbortSignal,
): Promise<readonly Report[]> {
  const socket = await peers.stream(nodeId, 'seed.compare', { volume: name }, { signal })
  try {
    sendMessage(socket, order)
    const reports = await readMessage(socket, SEED_REPORTS)
    return reports.map((report) => ({ ...report, volume: name, isUnknown: false }))
  } finally {
    socket.destroy()
  }
}
