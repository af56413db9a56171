/** Provides the files of a build. The client sends them, or they are fetched from an address. */
import { createReadStream, createWriteStream, lstatSync } from 'node:fs'
import { chmod, copyFile, mkdtemp, rm } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import type { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import {
  invalidArgument,
  notImplemented,
  resourceExhausted,
  systemErrorCode,
  unlessMalformed,
} from '../../shared/base/errors.ts'
import { IgnoreRules } from '../../shared/api-types/dockerignore.ts'
import { extract, resolveWithin } from '../../runtime/layers/index.ts'
import { readBytesInRoot, removeWhere, sealTree } from '../../runtime/tree/index.ts'
import type { LoopbackAccess } from '../../runtime/registry/index.ts'
import { decodeText } from '../../shared/base/text.ts'
import type { ContextFiles, NamedContext, NamedFiles } from './contract.ts'
import { isArchive } from './copy.ts'
import { keepSources } from './files.ts'
import { cloneRepository, isRepository } from './git.ts'
import type { BuildParts } from './parts.ts'

/** With `RUN --mount`, commands of any user must be able to read a context. */
const DIRECTORY_MODE = 0o755

/** Clients add a Dockerfile from outside the context under a name with this start. */
export const ADDED_DOCKERFILE = '.dockerfile.'

/** `--no-same-owner`: files of a context belong to root, unless a COPY sets another owner. */
const EXTRACT_OPTIONS = [
  '--no-same-owner',
  '--delay-directory-restore',
  '--warning=no-timestamp',
  '--warning=no-unknown-keyword',
]

/** Parses the address of a named context that is not the client's. @throws not-implemented `no-such-context` */
export function parseContextAddress(name: string, address: string): NamedContext {
  const [, reference] = /^docker-image:\/\/(.+)$/.exec(address) ?? []
  if (reference !== undefined) return { kind: 'image', reference }
  if (isRepository(address) || /^https?:\/\//.test(address)) return { kind: 'remote', url: address }
  throw notImplemented(
    'no-such-context',
    `the context ${name} is not supported: ${address.split(':', 1)[0] ?? ''} (allowed: a directory, docker-image://, a URL, another target)`,
  )
}

/** The files of one build's contexts. After `close`, other builds may use its kept directories. */
export class ContextDirectories {
  readonly #parts: BuildParts
  /** Where an archive is unpacked. Other directories are created beside it. */
  readonly #directory: string
  /** Where the main context is, unless it is a `ContextSource`. */
  #main: string
  /** The cache directories that the build has taken, each with the function that releases it. */
  readonly #kept = new Map<string, () => void>()

  /** @param directory an empty directory */
  constructor(parts: BuildParts, directory: string) {
    this.#parts = parts
    this.#directory = directory
    this.#main = directory
  }

  /**
   * Receives or fetches the main context, as far as that is needed to return the text of its Dockerfile.
   * @throws invalid-argument `bad-context`, `no-dockerfile`; resource-exhausted `no-space`
   */
  async open(): Promise<string> {
    const { request, signal } = this.#parts
    const { context } = request
    if (typeof context !== 'string' && 'receive' in context)
      return checkedDockerfile(await context.dockerfile(await this.#newDirectory(), signal), request.dockerfile)
    const name = await this.#fetchMain(context)
    const text = readDockerfile(this.#main, name)
    await removeIgnored(this.#main, name, signal)
    return text
  }

  /**
   * Returns a directory that holds these paths of a context, or all of them. Each call may return a different
   * directory.
   * @param named undefined for the main context
   * @throws invalid-argument `bad-context` if the archive lacks the context's directory
   * @throws resource-exhausted `no-space`
   */
  async files(named: NamedFiles | undefined, paths: readonly string[] | undefined): Promise<string> {
    if (named?.kind === 'files') return await this.#receive(named.source, paths)
    if (named?.kind === 'packed') return this.#findPacked(named.directory)
    if (named?.kind === 'remote') return await this.#fetchNamed(named.url)
    const { context } = this.#parts.request
    return typeof context !== 'string' && 'receive' in context ? await this.#receive(context, paths) : this.#main
  }

  /**
   * Must be called before a directory of `files` is mounted in a container. No later build will then use the directory.
   */
  expose(directory: string): void {
    if (this.#kept.has(directory)) this.#parts.caches.retire(directory)
  }

  close(): void {
    for (const release of this.#kept.values()) release()
    this.#kept.clear()
  }

  async #newDirectory(): Promise<string> {
    const directory = await mkdtemp(`${this.#directory}-`)
    await chmod(directory, DIRECTORY_MODE)
    return directory
  }

  async #receive(source: ContextFiles, paths: readonly string[] | undefined): Promise<string> {
    const directory = await (source.key === '' ? this.#newDirectory() : this.#takeKept(source.key, paths))
    keepSources(directory, await source.receive(directory, paths, this.#parts.signal))
    return directory
  }

  /** Returns the cache directory for a key and these paths, which may hold the files of an earlier build. */
  async #takeKept(key: string, paths: readonly string[] | undefined): Promise<string> {
    const { request, caches, signal } = this.#parts
    const id = `context ${key}${paths === undefined ? '' : ` ${JSON.stringify(paths)}`}`
    const scope = request.confinement?.scope
    const { directory, release } = await caches.take(
      { id, scope, holds: 'context', sharing: 'private', mode: DIRECTORY_MODE, uid: 0, gid: 0 },
      signal,
    )
    this.#kept.set(directory, release)
    return directory
  }

  #findPacked(path: string): string {
    const directory = resolveWithin(this.#directory, path)
    if (directory === undefined || !lstatSync(directory).isDirectory())
      throw invalidArgument('bad-context', `the archive has no directory ${path}`)
    return directory
  }

  async #fetchNamed(url: string): Promise<string> {
    const { request, openUrl, signal } = this.#parts
    const directory = await this.#newDirectory()
    // The user has chosen this address. For a release, that may be a deployer or a repository.
    let loopback: LoopbackAccess = 'if-named'
    const { confinement } = request
    if (confinement !== undefined)
      loopback = confinement.onlyPublicDownloads ? { nodeAddresses: confinement.nodeAddresses } : 'never'
    if (isRepository(url)) return await cloneRepository(url, directory, signal, loopback, { keepsGitDirectory: true })
    await saveTo(await openUrl(url, signal, loopback), directory, fileNameOf(url) ?? 'download', signal)
    return directory
  }

  /** @returns the path of the Dockerfile in the context */
  async #fetchMain(source: Readable | string): Promise<string> {
    const { request, signal } = this.#parts
    if (typeof source !== 'string') {
      await unpack(source, this.#directory, signal)
      this.#main = this.#findPacked(request.contextDirectory ?? '/')
      return request.dockerfile
    }
    if (!isRepository(source)) return await this.#downloadMain(source)
    const keepsGitDirectory = /^(?:1|t|true)$/i.test(request.arguments['BUILDKIT_CONTEXT_KEEP_GIT_DIR'] ?? '')
    this.#main = await cloneRepository(source, this.#directory, signal, 'if-named', { keepsGitDirectory })
    return request.dockerfile
  }

  async #downloadMain(url: string): Promise<string> {
    const { openUrl, signal } = this.#parts
    if (!/^https?:\/\//.test(url))
      throw invalidArgument('bad-context', `remote context ${url} is neither a web address nor a git repository`)
    const download = `${this.#directory}.download`
    try {
      await saveTo(await openUrl(url, signal), dirname(download), basename(download), signal)
      if (await isArchive(download)) return await this.#fetchMain(createReadStream(download))
      // The address is a single Dockerfile, so there are no other files. As in Docker, the requested path is ignored.
      await copyFile(download, join(this.#directory, 'Dockerfile'))
      return 'Dockerfile'
    } finally {
      await rm(download, { force: true })
    }
  }
}

/** Returns the last part of an address's path, or undefined if it cannot be a file name. */
export function fileNameOf(url: string): string | undefined {
  const path = URL.parse(url)?.pathname ?? ''
  // An invalid escape sequence is kept as it is.
  const name = basename(unlessMalformed(() => decodeURIComponent(path)) ?? path)
  return ['', '.', '..'].includes(name) || name.includes('\0') ? undefined : name
}

function unpack(archive: Readable, directory: string, signal: AbortSignal): Promise<void> {
  return extract({
    archive,
    directory,
    options: EXTRACT_OPTIONS,
    errorPrefix: 'Error processing tar file(exit status 1): ',
    signal,
  })
}

/** Writes a stream to a file, whose name a URL may have chosen. @throws resource-exhausted `no-space` */
export async function saveTo(source: Readable, directory: string, name: string, signal: AbortSignal): Promise<void> {
  using sealed = sealTree(directory, 'write')
  try {
    await pipeline(source, createWriteStream(`${sealed.path}/${name}`, { mode: 0o600 }), { signal })
  } catch (error) {
    throw systemErrorCode(error) === 'ENOSPC'
      ? resourceExhausted('no-space', `write ${name}: no space left on device`, { cause: error })
      : error
  }
}

/** Returns the text of a Dockerfile or a `.dockerignore`, or '' if there is none. */
export const readBuildFile = (directory: string, path: string): string => decodeText(readBytesInRoot(directory, path))

function readDockerfile(directory: string, name: string): string {
  // Like Docker, also accept `dockerfile` if the user named no file.
  const found = [name, ...(name === 'Dockerfile' ? ['dockerfile'] : [])].find(
    (each) => resolveWithin(directory, each) !== undefined,
  )
  if (found === undefined) throw invalidArgument('no-dockerfile', `Cannot locate specified Dockerfile: ${name}`)
  return checkedDockerfile(readBuildFile(directory, found), name)
}

function checkedDockerfile(text: string, name: string): string {
  if (text === '') throw invalidArgument('no-dockerfile', `the Dockerfile (${name}) cannot be empty`)
  return text
}

/**
 * Removes the files that .dockerignore excludes. Clients already leave them out, except for the Dockerfile and
 * .dockerignore. If those two are excluded, COPY must not find them either.
 */
async function removeIgnored(directory: string, dockerfile: string, signal: AbortSignal): Promise<void> {
  const own = `${dockerfile}.dockerignore`
  const listed = readBuildFile(directory, resolveWithin(directory, own) === undefined ? '.dockerignore' : own)
  const text = dockerfile.startsWith(ADDED_DOCKERFILE) ? [listed, dockerfile, own].join('\n') : listed
  if (text === '') return
  const rules = new IgnoreRules(text)
  await removeWhere(directory, (path) => {
    signal.throwIfAborted()
    return rules.excludes(path)
  })
}
