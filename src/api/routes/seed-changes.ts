/** Asks the nodes what the project's files would change in their volumes. See docs/design/volumes.md#seeds. */
import { setImmediate } from 'node:timers/promises'
import { SeedChange as Report, type DesiredStack } from '../../../proto/gen/releases.ts'
import { containerIn } from '../../shared/access/index.ts'
import type { SentRelease } from '../../shared/api-types/releases.ts'
import { NO_VERSION, SeedChange } from '../../shared/api-types/seed-changes.ts'
import { DIRECTORY_ENTRY, isSeedManifest, type FileList } from '../../shared/api-types/seeds.ts'
import type { SeedManifest, SeedVersion } from '../../shared/api-types/seeds.ts'
import { ignoreFailedRequest, unlessMalformed } from '../../shared/base/errors.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import type { Peers } from '../../shared/peer/index.ts'
import type { ControlClient } from '../control-client.ts'
import { badRelease } from '../convert/releases.ts'

export interface SeedChangeDeps {
  readonly control: Pick<ControlClient, 'listVolumes' | 'listServices'>
  readonly peers: Pick<Peers, 'call'>
}

interface VolumeCopy {
  readonly name: string
  readonly nodeId: string
}

/** A version that the volume may get. */
interface Candidate {
  readonly version: SeedVersion
  /** False if it stands in for a version whose files are not known. */
  readonly isExact: boolean
}

/** Chooses the candidates, given the versions that the volume has recorded. */
type ChooseCandidates = (recorded: readonly SeedVersion[]) => readonly Candidate[]

const ASK_TIMEOUT_MS = 20_000
/** The paths of one call must fit into its 64 KiB, also as JSON. */
const MAX_CALL_BYTES = 48 << 10
/** A plan shows no more of each list. */
const MAX_SHOWN_PATHS = 20
/** An entry of a `FileList` that no file has. */
const OTHER_CONTENT = 'f'

/**
 * Returns an entry for each copy of a volume, and each version that it may get. The leader uses only the entries of
 * volumes that the user may mount.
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
  const limited = AbortSignal.any([signal, AbortSignal.timeout(ASK_TIMEOUT_MS)])
  const changes = copies.map(async ({ name, nodeId }): Promise<readonly Report[]> => {
    const version = seeded.get(name)?.image === '' ? NO_VERSION : sent.get(name)
    const forDeployment: ChooseCandidates = (recorded) => [version ? { version, isExact: true } : toWorstCase(recorded)]
    try {
      return await compare(deps, { name, nodeId }, deployment ? forDeployment : forRollback, limited)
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

const forRollback: ChooseCandidates = (recorded) => {
  const known = [...recorded.filter(({ image }) => image !== ''), NO_VERSION]
  return [...known.map((version) => ({ version, isExact: true })), toWorstCase(recorded)]
}

/** A version whose files are not known counts as one that gives each file another content. */
function toWorstCase([current = NO_VERSION]: readonly SeedVersion[]): Candidate {
  const all = [...(current.kept ?? []), ...current.files]
  const files = all.map(([path, entry]) => [path, entry === DIRECTORY_ENTRY ? entry : OTHER_CONTENT] as const)
  return { version: { image: '', files }, isExact: false }
}

async function compare(
  { peers }: SeedChangeDeps,
  { name, nodeId }: VolumeCopy,
  choose: ChooseCandidates,
  signal: AbortSignal,
): Promise<readonly Report[]> {
  const recorded = await peers.call(nodeId, 'seed.versions', { volume: name }, { signal })
  const [current = NO_VERSION] = recorded
  const present = new Map<string, string>()
  const asked = new Set<string>()
  const reports: Report[] = []
  for (const { version, isExact } of choose(recorded)) {
    // A comparison of large versions takes a while, and other requests must not wait for all of them.
    await setImmediate()
    const change = new SeedChange(current, version)
    for (const paths of toBatches(change.affected.filter((path) => !asked.has(path)))) {
      const found = await peers.call(nodeId, 'seed.describe', { volume: name, paths }, { signal })
      for (const [path, entry] of found) present.set(path, entry)
      for (const path of paths) asked.add(path)
    }
    reports.push({ ...describe(current, change, present), volume: name, image: version.image, isExact })
  }
  return reports
}

function describe(current: SeedVersion, change: SeedChange, present: FileList): Report {
  const { written, deleted, conflicts, replaced } = change.describe(present)
  const currentFiles = new Map(current.files)
  const kept = change.kept.filter((path) => currentFiles.has(path) && change.wasFile(path))
  return Report.create({
    conflicts: toShown(conflicts),
    conflictCount: conflicts.length,
    deleted: toShown(deleted),
    deletedCount: deleted.length,
    written: toShown(written),
    writtenCount: written.length,
    replaced: toShown(replaced),
    replacedCount: replaced.length,
    kept: toShown(kept),
    keptCount: kept.length,
    equivalentImage: change.hasEffect(present) ? '' : current.image,
    isEmpty: change.after.size === 0,
  })
}

const toShown = (paths: readonly string[]): string[] =>
  paths.slice(0, MAX_SHOWN_PATHS).map((path) => toSafeText(path.slice(0, 200)))

function toBatches(paths: Iterable<string>): readonly (readonly string[])[] {
  const batches: string[][] = []
  let bytes = Infinity
  for (const path of paths) {
    const size = Buffer.byteLength(JSON.stringify(path)) + 1
    if (bytes + size > MAX_CALL_BYTES) {
      batches.push([])
      bytes = 0
    }
    batches.at(-1)?.push(path)
    bytes += size
  }
  return batches
}
