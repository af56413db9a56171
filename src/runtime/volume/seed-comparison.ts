/**
 * Finds out what a release would change in a volume. Tasks can write the volume's record, so the work has no useful
 * bound, and runs in a process with limits. The result is small, whatever the record says.
 */
import { NO_VERSION, SeedChange } from '../../shared/api-types/seed-changes.ts'
import { DIRECTORY_ENTRY, SEED_REPORT_LIMITS } from '../../shared/api-types/seeds.ts'
import type { FileList, SeedOrder, SeedReport, SeedVersion } from '../../shared/api-types/seeds.ts'
import { sealTree } from '../tree/index.ts'
import { FileDescriber, findCurrentVersion, isSeedPath, readRecord } from './seed-record.ts'

export interface ComparisonRequest extends SeedOrder {
  /** The volume's directory. Absent if the node has not created it yet. */
  readonly target: string | undefined
}

/** A version that the volume may get. */
interface Candidate {
  readonly version: SeedVersion
  /** False if it stands in for a version whose files are not known. */
  readonly isExact: boolean
}

/** An entry of a `FileList` that no file has. */
const OTHER_CONTENT = 'f'

/** Returns a report for each version that the volume may get. @throws the system's error */
export async function compareSeed({ target, ...order }: ComparisonRequest): Promise<readonly SeedReport[]> {
  using volume = target === undefined ? undefined : sealTree(target, 'read')
  const record = volume ? await readRecord(volume.fd) : { versions: [] }
  const current = volume ? await findCurrentVersion(volume.fd, record) : NO_VERSION
  const describer = new FileDescriber()
  const present = new Map<string, string>()
  const reports: SeedReport[] = []
  for (const candidate of listCandidates(order, current, record.versions)) {
    const change = new SeedChange(current, candidate.version)
    const unread = change.affected.filter((path) => !present.has(path) && isSeedPath(path))
    const found = volume ? await describer.list(volume.fd, unread) : []
    for (const [path, entry] of found) present.set(path, entry)
    reports.push(toReport(current, candidate, change, present))
  }
  return reports
}

function listCandidates(
  order: SeedOrder,
  current: SeedVersion,
  recorded: readonly SeedVersion[],
): readonly Candidate[] {
  if (order.version !== undefined) return [{ version: order.version, isExact: true }]
  const known = order.isRollback ? [...recorded.filter(({ image }) => image !== ''), NO_VERSION] : []
  return [...known.map((version) => ({ version, isExact: true })), toWorstCase(current)]
}

/** A version whose files are not known counts as one that gives each file another content. */
function toWorstCase(current: SeedVersion): Candidate {
  const all = [...(current.kept ?? []), ...current.files]
  const files = all.map(([path, entry]) => [path, entry === DIRECTORY_ENTRY ? entry : OTHER_CONTENT] as const)
  return { version: { image: '', files }, isExact: false }
}

function toReport(current: SeedVersion, candidate: Candidate, change: SeedChange, present: FileList): SeedReport {
  const { written, deleted, conflicts, replaced } = change.describe(present)
  const currentFiles = new Map(current.files)
  const kept = change.kept.filter((path) => currentFiles.has(path) && change.wasFile(path))
  return {
    image: candidate.version.image.slice(0, SEED_REPORT_LIMITS.imageLength),
    isExact: candidate.isExact,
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
    equivalentImage: change.hasEffect(present) ? '' : current.image.slice(0, SEED_REPORT_LIMITS.imageLength),
    isEmpty: change.after.size === 0,
  }
}

const toShown = (paths: readonly string[]): readonly string[] =>
  paths.slice(0, SEED_REPORT_LIMITS.paths).map((path) => path.slice(0, SEED_REPORT_LIMITS.pathLength))
