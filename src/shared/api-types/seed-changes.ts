/**
 * Decides what another version of a project's files changes in a volume. A node carries this decision out, and the plan
 * of a release shows it beforehand. See docs/design/volumes.md#seeds. Pure.
 *
 * Promise: a file is deleted only if git tracked it, and the project neither has nor ignores it in the new version.
 */
import { Allowance } from '../base/allowance.ts'
import { hasCode, invalidArgument } from '../base/errors.ts'
import { GitIgnore } from './gitignore.ts'
import { DIRECTORY_ENTRY, hasSameContent, MAX_SEED_FILES } from './seeds.ts'
import type { FileList, SeedManifest, SeedVersion } from './seeds.ts'

/** `unknown` stands for a file that version 0.4.0 has sent. */
type Origin = 'tracked' | 'untracked' | 'unknown'

/** What a change does to one copy of a volume. The lists have no directories, unless one takes the place of a file. */
export interface SeedEffects {
  readonly written: readonly string[]
  readonly deleted: readonly string[]
  /** The written or deleted paths at which the volume has something that no release has sent. */
  readonly conflicts: readonly string[]
  /** The other files that get another content, where git lacks the old or the new one. */
  readonly replaced: readonly string[]
}

/** Limits the time for a manifest's patterns to about a second. The files that are left then stay. */
const MAX_COMPARISONS = 20_000_000

export const NO_VERSION: SeedVersion = { image: '', files: [] }

export class SeedChange {
  /** All files that the volume has got from releases, as they were sent. */
  readonly before: FileList
  readonly after: FileList
  /** The paths that the new version lacks, and that stay in the volume. */
  readonly kept: readonly string[]
  /** The paths that are deleted. A directory comes before its content, as in all lists here. */
  readonly deleted: readonly string[]
  /** The methods need to know what the volume has at these paths. */
  readonly affected: readonly string[]
  readonly #next: SeedVersion
  readonly #preexisting: ReadonlySet<string>
  readonly #originBefore: (path: string) => Origin
  readonly #originAfter: (path: string) => Origin
  /** The files that the current version lacks too. */
  readonly #keptBefore: FileList
  /** The paths that would stay, if a new file did not take the place of their directory. */
  readonly #displaced: readonly string[]

  constructor(current: SeedVersion, next: SeedVersion) {
    this.#next = next
    this.#preexisting = new Set(current.preexisting)
    this.#keptBefore = new Map(current.kept)
    this.before = new Map([...this.#keptBefore, ...current.files])
    this.after = new Map(next.files)
    this.#originBefore = createOriginLookup(current)
    this.#originAfter = createOriginLookup(next)

    const missing = [...this.before.keys()].filter((path) => !this.after.has(path)).sort()
    const spared = this.#findSpared(missing)
    const isFileNow = (path: string): boolean => (this.after.get(path) ?? DIRECTORY_ENTRY) !== DIRECTORY_ENTRY
    const isDisplaced = (path: string): boolean => listDirectoriesAbove(path).some(isFileNow)
    this.deleted = missing.filter((path) => !spared.has(path))
    this.#displaced = missing.filter((path) => spared.has(path) && isDisplaced(path))
    const displaced = new Set(this.#displaced)
    this.kept = missing.filter((path) => spared.has(path) && !displaced.has(path))

    const sent = [...this.after.keys()].filter((path) => this.#differs(path) || this.#keptBefore.has(path))
    this.affected = [...sent, ...this.deleted].sort()
  }

  /**
   * Returns the paths to write. A file that has not changed in the project stays as tasks have left it.
   * @param present what the volume has at the `affected` paths
   */
  listWrites(present: FileList): readonly string[] {
    return this.affected.filter((path) => {
      if (!this.after.has(path) || this.after.get(path) === present.get(path)) return false
      // A file that returns to the project may have been cleaned up in the meantime.
      return this.#differs(path) || !present.has(path)
    })
  }

  /** Returns whether a release can bring back what the volume has at a path, so that the node need not save it. */
  canDiscard(path: string, present: FileList): boolean {
    const isInCurrentImage = !this.#keptBefore.has(path) && hasSameContent(present.get(path), this.before.get(path))
    return isInCurrentImage || hasSameContent(present.get(path), this.after.get(path))
  }

  describe(present: FileList): SeedEffects {
    const writes = this.listWrites(present)
    const deletions = this.deleted.filter((path) => present.has(path))
    const overwritten = writes.filter((path) => {
      const wasCleanedUp = this.#keptBefore.has(path) && !present.has(path)
      return !wasCleanedUp && !hasSameContent(present.get(path), this.after.get(path))
    })
    const isAsSent = (path: string): boolean => hasSameContent(present.get(path), this.before.get(path))
    const replaced = overwritten.filter((path) => isAsSent(path) && this.#isOutsideGit(path))
    return {
      written: writes.filter((path) => this.after.get(path) !== DIRECTORY_ENTRY),
      deleted: deletions.filter(this.wasFile),
      conflicts: [...overwritten, ...deletions].filter((path) => !isAsSent(path)).sort(),
      replaced: [...replaced, ...this.#displaced].filter(this.wasFile).sort(),
    }
  }

  /** Returns false if the volume may as well keep its current version, because no file and no origin changes. */
  hasEffect(present: FileList): boolean {
    const hasNewOrigin = (path: string): boolean =>
      this.wasFile(path) && ![this.#originAfter(path), 'unknown'].includes(this.#originBefore(path))
    return (
      this.deleted.length > 0 ||
      this.listWrites(present).length > 0 ||
      this.after.keys().some((path) => this.#differs(path) || hasNewOrigin(path)) ||
      this.kept.some((path) => this.wasFile(path) && this.#originBefore(path) === 'tracked')
    )
  }

  /** Returns `SeedVersion.preexisting`, with the paths that this change takes over. */
  listPreexisting(present: FileList): readonly string[] {
    const isNewToRelease = (path: string): boolean => !this.before.has(path) || this.#keptBefore.has(path)
    const takenOver = this.affected.filter((path) => present.has(path) && isNewToRelease(path))
    return [...new Set([...this.#preexisting, ...takenOver])]
  }

  /**
   * Returns the version to record. Kept files beyond the limit are forgotten, and then count as files of tasks.
   * @param present as it was before the change
   */
  toResult(present: FileList): SeedVersion {
    const kept = new Set(this.kept)
    return {
      ...this.#next,
      kept: [...this.before].filter(([path]) => kept.has(path)).slice(-MAX_SEED_FILES),
      preexisting: this.listPreexisting(present).filter((path) => this.after.has(path)),
    }
  }

  /** Returns the version that a volume has after this change was interrupted: a mix of the two. */
  toInterrupted(present: FileList): SeedVersion {
    const files = new Map(this.before)
    const written = new Set<string>()
    for (const path of this.affected) {
      const entry = present.get(path)
      const isBelowFile = listDirectoriesAbove(path).some(
        (above) => present.has(above) && present.get(above) !== DIRECTORY_ENTRY,
      )
      if (entry === undefined || isBelowFile) files.delete(path)
      else if (entry === this.after.get(path)) {
        files.set(path, entry)
        written.add(path)
      }
    }
    const originOf = (path: string): Origin => (written.has(path) ? this.#originAfter(path) : this.#originBefore(path))
    const isKept = (path: string): boolean => this.#keptBefore.has(path) && !written.has(path)
    const untracked = [...files.keys()].filter((path) => !isKept(path) && originOf(path) !== 'tracked')
    return {
      image: '',
      files: [...files].filter(([path]) => !isKept(path)),
      kept: [...files].filter(([path]) => isKept(path)),
      preexisting: [...this.#preexisting],
      manifest: { untracked, unsent: [], mounted: [''], prefix: '', ignoreFiles: [] },
    }
  }

  /** Returns whether the volume has got a file or a link at this path. */
  readonly wasFile = (path: string): boolean => (this.before.get(path) ?? DIRECTORY_ENTRY) !== DIRECTORY_ENTRY

  #differs(path: string): boolean {
    return this.before.get(path) !== this.after.get(path)
  }

  /** A file of unknown origin takes that of its other version. Otherwise each first edit after 0.4.0 would ask. */
  #isOutsideGit(path: string): boolean {
    const origins = [this.#originBefore(path), this.#originAfter(path)]
    return origins.includes('untracked') || !origins.includes('tracked')
  }

  /** Returns the paths that must not be deleted, with the directories around them. */
  #findSpared(missing: readonly string[]): ReadonlySet<string> {
    const { manifest } = this.#next
    // Without a manifest, nothing says what the project has. Then only what releases have created is deleted.
    const hasOrIgnores = manifest ? createProjectLookup(manifest) : (path: string) => this.#preexisting.has(path)
    // A forged record implies millions of directories that it does not list.
    const isRecorded = (path: string): boolean => this.before.has(path)
    const spared = new Set<string>()
    for (const path of missing) {
      if (this.#originBefore(path) === 'tracked' && !hasOrIgnores(path, !this.wasFile(path))) continue
      for (const each of [path, ...listDirectoriesAbove(path).filter(isRecorded)]) spared.add(each)
    }
    return spared
  }
}

function createOriginLookup({ manifest, kept = [] }: SeedVersion): (path: string) => Origin {
  const untracked = new Set([...(manifest?.untracked ?? []), ...kept.map(([path]) => path)])
  const otherwise = manifest === undefined ? 'unknown' : 'tracked'
  return (path) => (untracked.has(path) ? 'untracked' : otherwise)
}

/** Returns a function that says whether the project has or ignores a path that it has not sent. In doubt, it does. */
function createProjectLookup(manifest: SeedManifest): (path: string, isDirectory: boolean) => boolean {
  const unsent = new Set(manifest.unsent)
  const mounted = new Set(manifest.mounted)
  const tooComplex = invalidArgument('bad-pattern', 'the patterns of .gitignore are too complex')
  const patterns = new Map(manifest.ignoreFiles.map((file) => [file.directory, file.patterns]))
  const rules = new GitIgnore(
    (directory) => patterns.get(directory) ?? [],
    new Allowance(MAX_COMPARISONS, () => tooComplex),
  )
  return (path, isDirectory) => {
    const enclosing = ['', ...listDirectoriesAbove(path), path]
    if (enclosing.some((each) => unsent.has(each)) || !enclosing.some((each) => mounted.has(each))) return true
    try {
      return rules.ignores(manifest.prefix + path, isDirectory)
    } catch (error) {
      if (hasCode(error, 'bad-pattern')) return true
      throw error
    }
  }
}

/** Returns `a` and `a/b` for `a/b/c`. */
function listDirectoriesAbove(path: string): readonly string[] {
  const directories: string[] = []
  for (let end = path.indexOf('/'); end >= 0; end = path.indexOf('/', end + 1)) directories.push(path.slice(0, end))
  return directories
}
