/** Prepares the mounts of `RUN --mount`. Afterwards it removes their mount points, which must not stay in the image. */
import { closeSync, lstatSync, rmdirSync, unlinkSync, chmodSync, chownSync, mkdtempSync, openSync } from 'node:fs'
import { posix, join } from 'node:path'
import { once } from 'node:events'
import { createServer } from 'node:net'
import type { Mount } from '../../shared/api-types/containers.ts'
import type { MemoryFile } from '../contract.ts'
import type { RunMount } from '../../runtime/dockerfile/index.ts'
import type { BuildImages } from '../../runtime/image/index.ts'
import { resolveWithin } from '../../runtime/layers/index.ts'
import { OPEN_FOLDER, openInRoot, withRoot } from '../../runtime/tree/index.ts'
import { invalidArgument, notImplemented } from '../../shared/base/errors.ts'
import type { CacheFolders } from './cache-folders.ts'
import type { BuildRequest, SshAgent } from './contract.ts'

export interface MountParts {
  readonly request: BuildRequest
  readonly images: BuildImages
  readonly caches: CacheFolders
  /** Returns the tree of a stage or an image. '' means the context. */
  readonly treeOf: (from: string, forContainer?: boolean) => Promise<string>
  /** A folder that is removed after the build. */
  readonly scratch: string
  readonly signal: AbortSignal
}

export interface PreparedMounts {
  readonly mounts: readonly Mount[]
  readonly memoryFiles: readonly MemoryFile[]
  /** Path of the first SSH agent in the container. */
  readonly agentSocket: string | undefined
  release(): void
}

/**
 * Prepares mounts and secrets.
 * @throws invalid-argument `no-such-source`, `no-such-secret`, `no-such-agent`; not-implemented `needs-session`; the
 * signal's reason if aborted while waiting for a cache
 */
export async function prepareMounts(requests: readonly RunMount[], parts: MountParts): Promise<PreparedMounts> {
  const releases: (() => void)[] = []
  const release = (): void => {
    for (const each of releases.splice(0).reverse()) each()
  }
  try {
    const prepared = new Map<RunMount, Mount | undefined>()
    const memoryFiles: MemoryFile[] = []
    // All steps lock caches in the same order, so that two of them never wait for each other.
    for (const requested of requests.toSorted((a, b) => (a.id < b.id ? -1 : 1))) {
      if (requested.type === 'secret') memoryFiles.push(...(await secretFile(requested, parts)))
      else if (requested.type === 'ssh') prepared.set(requested, await agentMount(requested, parts, releases))
      else prepared.set(requested, await prepare(lockedOnce(requested, [...prepared.keys()]), parts, releases))
    }
    const agentSocket = requests.find((each) => each.type === 'ssh' && prepared.get(each) !== undefined)?.target
    return { mounts: requests.flatMap((each) => prepared.get(each) ?? []), memoryFiles, agentSocket, release }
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

async function secretFile(
  { id, target, uid, gid, mode, required }: RunMount,
  { request, signal }: MountParts,
): Promise<readonly MemoryFile[]> {
  if (request.secret === undefined)
    throw notImplemented('needs-session', '--mount=type=secret needs BuildKit: use buildx, or set DOCKER_BUILDKIT=1')
  const data = await request.secret(id, signal)
  if (data !== undefined) return [{ target, data, uid, gid, mode }]
  if (required) throw invalidArgument('no-such-secret', `secret ${id}: not found (--secret id=${id},src=FILE gives it)`)
  return []
}

async function agentMount(
  requested: RunMount,
  { request, scratch, signal }: MountParts,
  releases: (() => void)[],
): Promise<Mount | undefined> {
  const { id, target, required } = requested
  if (request.sshAgent === undefined)
    throw notImplemented('needs-session', '--mount=type=ssh needs BuildKit: use buildx, or set DOCKER_BUILDKIT=1')
  const agent = await request.sshAgent(id, signal)
  if (agent === undefined) {
    if (required)
      throw invalidArgument('no-such-agent', `no SSH key "${id}" forwarded from the client (--ssh ${id} gives it)`)
    return undefined
  }
  const { path, close } = await serveAgent(agent, scratch, requested)
  releases.push(close)
  return { Type: 'bind', Source: path, Target: target }
}

async function prepare(
  requested: RunMount,
  { request, images, caches, treeOf, signal }: MountParts,
  releases: (() => void)[],
): Promise<Mount> {
  const { type, target } = requested
  if (type === 'tmpfs')
    return {
      Type: 'tmpfs',
      Target: target,
      ...(requested.size === 0 ? {} : { TmpfsOptions: { SizeBytes: requested.size } }),
    }
  if (type === 'cache') {
    const { folder, release } = await caches.take({ ...requested, scope: request.confinement?.scope }, signal)
    releases.push(release)
    return { Type: 'bind', Source: folder, Target: target, ReadOnly: requested.readOnly }
  }
  const source = resolveWithin(await treeOf(requested.from, true), requested.source)
  if (source === undefined)
    throw invalidArgument('no-such-source', `RUN failed: the source ${requested.source} of a mount does not exist`)
  if (requested.readOnly) return { Type: 'bind', Source: source, Target: target, ReadOnly: true }
  if (!lstatSync(source).isDirectory())
    throw invalidArgument(
      'no-such-source',
      `RUN failed: ${requested.source} is a file and can only be mounted read-only`,
    )
  // Changes go to a temporary layer, which is discarded.
  const over = await images.openOver(source)
  releases.push(() => over.close())
  return { Type: 'bind', Source: over.folder, Target: target }
}

/**
 * Removes the empty folders that were created as mount points. Keeps those that the image already had, and those that
 * are not empty.
 */
export function removeMountPoints(
  rootfs: { readonly upperDir: string; readonly lowerDirs: readonly string[] },
  targets: readonly string[],
): void {
  for (const target of targets) {
    for (
      let path = posix.join('/', target);
      path !== '/' && !rootfs.lowerDirs.some((lower) => resolveWithin(lower, path) !== undefined);
      path = posix.dirname(path)
    ) {
      if (!removeEmpty(rootfs.upperDir, path)) break
    }
  }
}

function removeEmpty(root: string, path: string): boolean {
  return withRoot(root, (rootFd) => {
    try {
      const parent = openInRoot(rootFd, posix.dirname(path), OPEN_FOLDER)
      try {
        const entry = `/proc/self/fd/${parent}/${posix.basename(path)}`
        const stats = lstatSync(entry)
        if (stats.isFile() && stats.size === 0) unlinkSync(entry)
        else rmdirSync(entry)
        return true
      } finally {
        closeSync(parent)
      }
    } catch {
      // The folder is not empty, or the command replaced it. Then it belongs to the image.
      return false
    }
  })
}

/** Connections to an SSH agent beyond this number are closed at once. Each running ssh needs one. */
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
  const folder = mkdtempSync(join(scratch, 'ssh-'))
  const folderFd = openSync(folder, OPEN_FOLDER)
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
    agent(socket, gone.signal).catch(end)
  })
  server.maxConnections = MAX_CONNECTIONS
  // If a connection cannot be accepted, the command sees the error and reports it.
  server.on('error', () => undefined)
  const close = (): void => {
    server.close(() => closeSync(folderFd))
    for (const end of open) end()
  }
  try {
    // Listen through the folder's descriptor: a socket's path has at most 107 bytes, and the real path may be longer.
    await once(server.listen(`/proc/self/fd/${folderFd}/agent`), 'listening')
    const path = join(folder, 'agent')
    chownSync(path, uid, gid)
    chmodSync(path, mode)
    return { path, close }
  } catch (error) {
    close()
    throw error
  }
}
