/** Prepares the mounts of `RUN --mount`. */
import { isUtf8 } from 'node:buffer'
import { closeSync, lstatSync, chmodSync, chownSync, mkdtempSync, openSync } from 'node:fs'
import { basename, dirname, join, relative } from 'node:path'
import { once } from 'node:events'
import { createServer } from 'node:net'
import type { Mount } from '../../shared/api-types/containers.ts'
import type { MemoryFile } from '../contract.ts'
import type { RunMount } from '../../shared/dockerfile/index.ts'
import { resolveWithin } from '../../runtime/layers/index.ts'
import { OPEN_DIRECTORY } from '../../runtime/tree/index.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { CacheRequest } from './cache-directories.ts'
import type { BuildRequest, SshAgent } from './contract.ts'
import { copyInto } from './copy.ts'
import { findSource, type CopySource } from './files.ts'
import type { StageParts } from './parts.ts'

export interface PreparedMounts extends Disposable {
  readonly mounts: readonly Mount[]
  readonly memoryFiles: readonly MemoryFile[]
  /** Secrets as `NAME=value`. */
  readonly secretEnv: readonly string[]
}

/**
 * Prepares mounts and secrets.
 * @throws invalid-argument `no-such-source`, `no-such-secret`, `no-such-agent`, `bad-secret`; the
 * signal's reason if aborted while waiting for a cache
 */
export async function prepareMounts(requests: readonly RunMount[], parts: StageParts): Promise<PreparedMounts> {
  const releases: (() => void)[] = []
  const release = (): void => {
    for (const each of releases.splice(0).reverse()) each()
  }
  try {
    const prepared = new Map<RunMount, Mount | undefined>()
    const memoryFiles: MemoryFile[] = []
    const secretEnv: string[] = []
    // A later mount hides an earlier one with the same target.
    const visible = requests.filter(
      (each) => each.target === '' || each === requests.findLast(({ target }) => target === each.target),
    )
    for (const requested of visible.filter(({ type }) => type === 'secret')) {
      const { target, variable, uid, gid, mode } = requested
      const data = await readSecret(requested, parts)
      if (target !== '' && data !== undefined) memoryFiles.push({ target, data, uid, gid, mode })
      if (variable !== '') secretEnv.push(toVariable(requested, data))
    }
    // All steps lock caches in the same order, so that two of them never wait for each other.
    for (const requested of visible.toSorted((a, b) => (a.id < b.id ? -1 : 1))) {
      if (requested.type === 'ssh') prepared.set(requested, await agentMount(requested, parts, releases))
      else if (requested.type !== 'secret')
        prepared.set(requested, await prepare(lockedOnce(requested, [...prepared.keys()]), parts, releases))
    }
    return {
      mounts: requests.flatMap((each) => prepared.get(each) ?? []),
      memoryFiles,
      secretEnv,
      [Symbol.dispose]: release,
    }
  } catch (error) {
    release()
    throw error
  }
}

/** Shares a cache that the same step has locked already. The step would otherwise wait for itself. */
function lockedOnce(requested: RunMount, before: readonly RunMount[]): RunMount {
  const isHeld = before.some(({ type, sharing, id }) => type === 'cache' && sharing === 'locked' && id === requested.id)
  return isHeld && requested.sharing === 'locked' ? { ...requested, sharing: 'shared' } : requested
}

const NEEDS_SESSION = 'it needs BuildKit: use buildx, or set DOCKER_BUILDKIT=1'

async function readSecret(
  { id, required }: RunMount,
  { request, signal }: StageParts,
): Promise<Uint8Array | undefined> {
  const data = await request.secret?.(id, signal)
  if (data !== undefined || !required) return data
  const advice = request.secret === undefined ? NEEDS_SESSION : `--secret id=${id},src=FILE gives it`
  throw invalidArgument('no-such-secret', `secret ${id}: not found (${advice})`)
}

/** Linux passes no longer variable to a program. */
const MAX_VARIABLE_BYTES = 128 << 10

/** As in BuildKit, the variable of a missing secret is empty. */
function toVariable({ id, variable }: RunMount, data: Uint8Array = new Uint8Array()): string {
  if (data.length > MAX_VARIABLE_BYTES || data.includes(0) || !isUtf8(data))
    throw invalidArgument('bad-secret', `secret ${id} cannot be a variable: it must be text of at most 128 KiB`)
  return `${variable}=${Buffer.from(data).toString()}`
}

async function agentMount(
  requested: RunMount,
  { request, scratch, signal }: StageParts,
  releases: (() => void)[],
): Promise<Mount | undefined> {
  const { id, target, required } = requested
  const agent = await request.sshAgent?.(id, signal)
  if (agent === undefined) {
    const advice = request.sshAgent === undefined ? NEEDS_SESSION : `--ssh ${id} gives it`
    if (required) throw invalidArgument('no-such-agent', `no SSH key "${id}" forwarded from the client (${advice})`)
    return undefined
  }
  const { path, close } = await serveAgent(agent, scratch, requested)
  releases.push(close)
  return { Type: 'bind', Source: path, Target: target }
}

async function prepare(requested: RunMount, parts: StageParts, releases: (() => void)[]): Promise<Mount> {
  const { request, images, caches, treeOf, remapping, signal } = parts
  const { type, target } = requested
  if (type === 'tmpfs')
    return {
      Type: 'tmpfs',
      Target: target,
      ReadOnly: requested.readOnly,
      TmpfsOptions: { SizeBytes: requested.size, Options: [['exec']] },
    }
  if (type === 'cache') {
    const empty = toCacheRequest(requested, request)
    const cache = requested.from === '' ? empty : await withSeed(empty, requested, parts)
    const { directory, release } = await caches.take(cache, signal)
    releases.push(release)
    return { Type: 'bind', Source: directory, Target: target, ReadOnly: requested.readOnly }
  }
  const source = resolveWithin(await treeOf(requested.from, 'container'), requested.source)
  if (source === undefined)
    throw invalidArgument('no-such-source', `RUN failed: the source ${requested.source} of a mount does not exist`)
  if (requested.readOnly) return { Type: 'bind', Source: source, Target: target, ReadOnly: true }
  // Changes go to a temporary layer, which is discarded.
  const isDirectory = lstatSync(source).isDirectory()
  const over = await images.openOver(isDirectory ? source : dirname(source), remapping)
  releases.push(() => over.close())
  return { Type: 'bind', Source: isDirectory ? over.directory : join(over.directory, basename(source)), Target: target }
}

/** A cache with another owner or mode is another directory. The command could otherwise not write to it. */
function toCacheRequest({ id, sharing, mode, uid, gid }: RunMount, request: BuildRequest): CacheRequest {
  const namespace = request.arguments['BUILDKIT_CACHE_MOUNT_NS'] ?? ''
  const access = mode === 0o755 && uid === 0 && gid === 0 ? '' : `${uid}:${gid} ${mode.toString(8)}`
  const name = [namespace, id, access].filter((part) => part !== '').join(' ')
  return { id: name, sharing, mode, uid, gid, scope: request.confinement?.scope }
}

/** Finds the files that `from` and `source` of a mount name. @throws invalid-argument `no-such-source` */
export async function findMountSource({ from, source }: RunMount, parts: StageParts): Promise<CopySource> {
  return await findSource(await parts.treeOf(from), source, {
    instruction: 'RUN',
    excluded: [],
    parents: false,
    owners: true,
    isMount: true,
    isImage: parts.isImage(from),
    signal: parts.signal,
  })
}

/** Makes a cache start as a copy of its source. As in BuildKit, other source files give another cache. */
async function withSeed(cache: CacheRequest, mount: RunMount, parts: StageParts): Promise<CacheRequest> {
  const { treeOf, sandboxMapping: mapping, scratch, signal } = parts
  const source = await findMountSource(mount, parts)
  if (!source.isDirectory)
    throw invalidArgument('no-such-source', `RUN failed: the source ${mount.source} of a cache must be a directory`)
  const seed = async (target: string): Promise<void> => {
    const directory = join(await treeOf(mount.from, 'sandbox'), relative(await treeOf(mount.from), source.directory))
    using mapped = mapping?.mapDirectories()
    const options = { instruction: 'RUN', owner: undefined, keepsOwners: true, chmod: '', mapping, scratch, signal }
    await copyInto(mapped?.place(target) ?? target, { ...source, directory }, '/', options)
  }
  const { uid, gid, mode } = lstatSync(source.directory)
  return { ...cache, id: `${cache.id} from ${source.hash}`, uid, gid, mode: mode & 0o7777, seed }
}

/** Connections to an SSH agent beyond this number are closed immediately. Each running ssh needs one. */
const MAX_CONNECTIONS = 64

/**
 * Offers the client's SSH agent to one RUN instruction, on a new socket below `scratch`. The keys stay with the client.
 * `close` also ends all connections.
 */
async function serveAgent(
  agent: SshAgent,
  scratch: string,
  { uid, gid, mode }: RunMount,
): Promise<{ readonly path: string; readonly close: () => void }> {
  const directory = mkdtempSync(join(scratch, 'ssh-'))
  const directoryFd = openSync(directory, OPEN_DIRECTORY)
  const open = new Set<() => void>()
  const server = createServer({ allowHalfOpen: true }, (socket) => {
    const gone = new AbortController()
    const end = (): void => {
      open.delete(end)
      gone.abort()
      socket.destroy()
    }
    open.add(end)
    socket.on('error', end).once('close', end)
    // eslint-disable-next-line essaim/no-discarded-errors -- every error closes the connection
    agent(socket, gone.signal).catch(end)
  })
  server.maxConnections = MAX_CONNECTIONS
  // If a connection cannot be accepted, the command sees the error and reports it.
  server.on('error', () => undefined)
  const close = (): void => {
    server.close(() => closeSync(directoryFd))
    for (const end of open) end()
  }
  try {
    // Listen through the directory's descriptor: a socket's path has at most 107 bytes, and the real path may be
    // longer.
    await once(server.listen(`/proc/self/fd/${directoryFd}/agent`), 'listening')
    const path = join(directory, 'agent')
    chownSync(path, uid, gid)
    chmodSync(path, mode)
    return { path, close }
  } catch (error) {
    close()
    throw error
  }
}
