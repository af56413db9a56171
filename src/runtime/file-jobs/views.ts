/** Opens the directory of a `docker cp`, which may hang, and gives it to the sandbox. */
import { closeSync, openSync } from 'node:fs'
import { conflict, systemErrorCode } from '../../shared/base/errors.ts'
import { runCopyJob, type CopyJobOptions, type CopyRequest, type PutRequest } from '../copy-jobs/index.ts'
import { OPEN_DIRECTORY, openTop, sharedPathOf, type TreeAccess } from '../tree/index.ts'
import { openPart } from '../volume/device-mounts.ts'
import { openMountTree, type MountTree } from './mount-tree.ts'

/** A container's files, or the part of them that contains a path. */
export interface FilesView {
  /** Path on the host of the root file system, volume or bound directory. */
  readonly root: string
  /** Whether `root` leads to the root directory of a running process, which may have called chroot(2). */
  readonly isOfProcess?: boolean
  /** The root file system of a stopped container with its mounts. A copy gets this instead of `root` alone. */
  readonly tree?: MountTree
  /** The directory within `root` that is mounted. By default, `root` itself. */
  readonly subpath?: string | undefined
  /** Further restrictions of openat2(2) for `subpath`. */
  readonly resolve?: number
  /** Where that directory is mounted in the container. */
  readonly base: string
  /** The path below that directory. */
  readonly path: string
}

interface InContainer extends Pick<CopyJobOptions, 'owners'> {
  readonly view: FilesView
  readonly containerId: string
}

type Streams = Pick<CopyJobOptions, 'upload' | 'signal'>

/** @throws conflict `file-mount` if the mount's source is a file on the host */
export function openRoot({ root, isOfProcess, subpath, resolve, base }: FilesView): number {
  if (isOfProcess) return openTop(root)
  if (subpath !== undefined) return openPart(root, subpath, OPEN_DIRECTORY, resolve)
  try {
    return openSync(root, OPEN_DIRECTORY)
  } catch (cause) {
    if (systemErrorCode(cause) !== 'ENOTDIR') throw cause
    throw conflict('file-mount', `${base} is a single file`, { cause })
  }
}

/** Returns a path to the files. Keep `opened` until the job has ended: a closed tree loses its inner mounts. */
function openView({ view }: InContainer, access: TreeAccess, opened: DisposableStack): string {
  const fd = view.tree ? openMountTree(view.tree, access) : openRoot(view)
  return sharedPathOf(opened.adopt(fd, closeSync))
}

function toOptions({ containerId, owners }: InContainer, streams: Streams): CopyJobOptions {
  return { ...streams, subject: containerId, owners }
}

/** @throws as `openMountTree` */
export async function statArchive(request: CopyRequest & InContainer, streams: Streams) {
  using opened = new DisposableStack()
  const source = openView(request, 'read', opened)
  return await runCopyJob('statArchive', { ...request, source }, toOptions(request, streams))
}

/** @throws as `openMountTree` */
export async function getArchive(request: CopyRequest & InContainer, streams: Streams) {
  using opened = new DisposableStack()
  const source = openView(request, 'read', opened)
  const result = await runCopyJob('getArchive', { ...request, source }, toOptions(request, streams))
  const reading = opened.move()
  result.archive.once('close', () => reading.dispose())
  return result
}

/** @throws as `openMountTree` */
export async function putArchive(request: PutRequest & InContainer, streams: Streams): Promise<void> {
  using opened = new DisposableStack()
  const target = openView(request, 'write', opened)
  await runCopyJob('putArchive', { ...request, target }, toOptions(request, streams))
}
