/** Describes what git says about a directory of the project, so that a node knows which files it may delete. */
import { GitIgnore, listIgnorePatterns, type IgnoreFile } from '../api-types/gitignore.ts'
import type { SeedManifest } from '../api-types/seeds.ts'
import { resolvePath } from '../base/clean-path.ts'
import type { Conversion, GitRepository } from './conversion.ts'
import { walkFiles, type DirectoryFile, type DirectorySource } from './directory-files.ts'
import { readText, type ComposeDirectory } from './files.ts'
import { isBelow } from './project-mounts.ts'

/** With more, the manifest says that the project may have any file, so nothing is deleted. */
const MAX_UNSENT_FILES = 5_000

export interface DirectoryState {
  readonly manifest: SeedManifest
  /** The first of the files that are neither shipped nor ignored. */
  readonly unsent: readonly DirectoryFile[]
}

/** @param shipped the relative paths of the files that the release sends */
export function describeDirectory(
  conversion: Conversion,
  source: DirectorySource,
  shipped: readonly string[],
): DirectoryState {
  const { directory } = conversion.file
  // An unpacked archive of a repository still has its `.gitignore`.
  const fallbackTop = isBelow(source.path, directory.workingDir) ? directory.workingDir : source.path
  const repository = conversion.findRepository(source.path) ?? {
    top: fallbackTop,
    excludes: '',
    listSubmodules: () => [],
  }
  const ignoreFiles: IgnoreFile[] = []
  const rules = new GitIgnore((inRepository) => {
    const patterns = readPatterns(directory, repository, inRepository)
    if (patterns.length > 0) ignoreFiles.push({ directory: inRepository, patterns })
    return patterns
  })
  const prefix = pathBelow(repository.top, `${source.path}/`)
  // This reads the files above the directory, even if that is missing.
  rules.ignores(`${prefix}.gitignore`, false)

  const isVisible = (path: string, isDirectory: () => boolean): boolean => {
    const inRepository = pathBelow(repository.top, path)
    const asFile = rules.ignores(inRepository, false)
    const asDirectory = rules.ignores(inRepository, true)
    // A directory may have a million ignored files, so the disk is read only if the type matters.
    const isIgnored = asFile !== asDirectory && isDirectory() ? asDirectory : asFile
    return !isIgnored || conversion.isTracked(path)
  }
  const sent = new Set(shipped)
  const unsent = walkFiles(conversion, source, isVisible)
    .filter(({ path, isEmptyDirectory }) => !sent.has(path) && !isEmptyDirectory)
    .take(MAX_UNSENT_FILES + 1)
    .toArray()
  const toRelative = (path: string): string => pathBelow(source.path, path)
  const unreadParts = [...source.without, ...repository.listSubmodules()].filter(
    (path) => isBelow(path, source.path) || isBelow(`${source.path}/`, path),
  )
  const unsentPaths = [...unsent.map(({ path }) => path), ...unreadParts.map(toRelative)]
  const manifest = {
    untracked: shipped.filter((path) => !conversion.isTracked(`${source.path}/${path}`)),
    unsent: unsent.length > MAX_UNSENT_FILES ? [''] : unsentPaths,
    mounted: [...new Set(source.mounted.map(toRelative))].sort(),
    prefix,
    ignoreFiles,
  }
  return { manifest, unsent }
}

/** Returns '' for the directory itself, and for a path above it. */
const pathBelow = (directory: string, path: string): string => path.slice(directory.replace(/\/?$/, '/').length)

function readPatterns(files: ComposeDirectory, { top, excludes }: GitRepository, directory: string): readonly string[] {
  const path = resolvePath(top, `${directory}.gitignore`)
  const text = files.inspect?.(path)?.kind === 'file' ? readText(files, path) : ''
  return listIgnorePatterns(directory === '' ? `${excludes}\n${text}` : text)
}
