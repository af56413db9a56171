/** Provides the files of a build. The client sends them, or they are fetched from an address. */
import { createReadStream, createWriteStream } from 'node:fs'
import { chmod, copyFile, mkdtemp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { invalidArgument, resourceExhausted, systemErrorCode } from '../../shared/base/errors.ts'
import { IgnoreRules } from '../../shared/api-types/dockerignore.ts'
import { extract, resolveWithin } from '../../runtime/layers/index.ts'
import { readTextInRoot, removeWhere } from '../../runtime/tree/index.ts'
import type { CacheFolders } from './cache-folders.ts'
import type { ContextSource } from './contract.ts'
import { isArchive } from './copy.ts'
import { keepSources } from './files.ts'
import { cloneRepository, isRepository } from './git.ts'

export interface ContextOptions {
  readonly source: Readable | string | ContextSource
  /** An empty folder for the context. */
  readonly folder: string
  /** Path of the Dockerfile in the context. */
  readonly dockerfile: string
  readonly openUrl: (url: string, signal: AbortSignal) => Promise<Readable>
  /** Keeps contexts for the next build. */
  readonly caches: CacheFolders
  readonly scope?: string | undefined
  readonly signal: AbortSignal
}

export interface BuildContext {
  /** Text of the Dockerfile. */
  readonly dockerfile: string
  /**
   * Returns a folder that holds these paths of the context, or all of them. Each call may return a different folder.
   */
  files(paths?: readonly string[]): Promise<string>
  /** Must be called before a folder of `files` is mounted in a container. No later build will then use the folder. */
  expose(folder: string): void
  /** Releases the folders after the build: other builds may then use them. */
  close(): void
}

/** The cache folders that a build has taken, each with the function that releases it. */
type KeptFolders = Map<string, () => void>

/** `--no-same-owner`: files of a context belong to root, unless a COPY sets another owner. */
const EXTRACT_OPTIONS = [
  '--no-same-owner',
  '--delay-directory-restore',
  '--warning=no-timestamp',
  '--warning=no-unknown-keyword',
]

/**
 * Receives or fetches the context, and reads its Dockerfile.
 * @throws invalid-argument `bad-context`, `no-dockerfile`; resource-exhausted `no-space`
 */
export async function receiveContext(options: ContextOptions): Promise<BuildContext> {
  const { source, signal } = options
  if (typeof source !== 'string' && 'receive' in source) {
    const text = await source.dockerfile(await mkdtemp(`${options.folder}-`), signal)
    const kept: KeptFolders = new Map()
    const files = async (paths?: readonly string[]): Promise<string> => {
      const folder = await folderFor(source, paths, options, kept)
      keepSources(folder, await source.receive(folder, paths, signal))
      return folder
    }
    const close = (): void => {
      for (const release of kept.values()) release()
      kept.clear()
    }
    const expose = (folder: string): void => {
      if (kept.has(folder)) options.caches.retire(folder)
    }
    return { files, expose, close, dockerfile: checkedDockerfile(text, options.dockerfile) }
  }
  const { folder, dockerfile } = await fetchInto({ ...options, source })
  const text = readDockerfile(folder, dockerfile)
  await removeIgnored(folder, signal)
  return { files: async () => folder, expose: () => undefined, close: () => undefined, dockerfile: text }
}

/**
 * Returns the cache folder for `source.key` and these paths, which may hold the files of an earlier build. If the key
 * is '', returns an empty folder that is removed after the build.
 */
async function folderFor(
  source: ContextSource,
  paths: readonly string[] | undefined,
  { folder: scratch, caches, scope, signal }: ContextOptions,
  kept: KeptFolders,
): Promise<string> {
  // With `RUN --mount`, commands of any user must be able to read it.
  const mode = 0o755
  if (source.key === '') {
    const folder = await mkdtemp(`${scratch}-`)
    await chmod(folder, mode)
    return folder
  }
  const id = `context ${source.key}${paths === undefined ? '' : ` ${JSON.stringify(paths)}`}`
  const { folder, release } = await caches.take(
    { id, scope, holds: 'context', sharing: 'private', mode, uid: 0, gid: 0 },
    signal,
  )
  kept.set(folder, release)
  return folder
}

/** Fetches the context. @returns its folder, and the path of the Dockerfile in it */
async function fetchInto({
  source,
  folder,
  dockerfile,
  openUrl,
  signal,
}: ContextOptions & { readonly source: Readable | string }): Promise<Pick<ContextOptions, 'folder' | 'dockerfile'>> {
  if (typeof source !== 'string') {
    await unpack(source, folder, signal)
    return { folder, dockerfile }
  }
  if (isRepository(source)) return { folder: await cloneRepository(source, folder, signal, 'if-named'), dockerfile }
  if (!/^https?:\/\//.test(source))
    throw invalidArgument('bad-context', `remote context ${source} is neither a web address nor a git repository`)
  const download = `${folder}.download`
  try {
    await saveTo(await openUrl(source, signal), download, signal)
    if (await isArchive(download)) {
      await unpack(createReadStream(download), folder, signal)
      return { folder, dockerfile }
    }
    // The address is a single Dockerfile, so there are no other files. As in Docker, the requested path is ignored.
    await copyFile(download, join(folder, 'Dockerfile'))
    return { folder, dockerfile: 'Dockerfile' }
  } finally {
    await rm(download, { force: true })
  }
}

function unpack(archive: Readable, folder: string, signal: AbortSignal): Promise<void> {
  return extract({
    archive,
    folder,
    options: EXTRACT_OPTIONS,
    errorPrefix: 'Error processing tar file(exit status 1): ',
    signal,
  })
}

/** Writes a stream to a file. @throws resource-exhausted `no-space` */
export async function saveTo(source: Readable, path: string, signal: AbortSignal): Promise<void> {
  try {
    await pipeline(source, createWriteStream(path, { mode: 0o600 }), { signal })
  } catch (error) {
    throw systemErrorCode(error) === 'ENOSPC'
      ? resourceExhausted('no-space', `write ${path}: no space left on device`, { cause: error })
      : error
  }
}

function readDockerfile(folder: string, name: string): string {
  // Like Docker, also accept `dockerfile` if the user named no file.
  const found = [name, ...(name === 'Dockerfile' ? ['dockerfile'] : [])].find(
    (each) => resolveWithin(folder, each) !== undefined,
  )
  if (found === undefined) throw invalidArgument('no-dockerfile', `Cannot locate specified Dockerfile: ${name}`)
  return checkedDockerfile(readTextInRoot(folder, found), name)
}

function checkedDockerfile(text: string, name: string): string {
  if (text === '') throw invalidArgument('no-dockerfile', `the Dockerfile (${name}) cannot be empty`)
  return text
}

/**
 * Removes the files that .dockerignore excludes. Clients already leave them out, except for the Dockerfile and
 * .dockerignore. If those two are excluded, COPY must not find them either.
 */
async function removeIgnored(folder: string, signal: AbortSignal): Promise<void> {
  const text = readTextInRoot(folder, '.dockerignore')
  if (text === '') return
  const rules = new IgnoreRules(text)
  await removeWhere(folder, (path) => {
    signal.throwIfAborted()
    return rules.excludes(path)
  })
}
