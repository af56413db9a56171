/** Opens the directory of a `docker cp`, which may hang, and gives it to the sandbox. */
import { closeSync, openSync } from 'node:fs'
import { conflict, systemErrorCode } from '../../shared/base/errors.ts'
import { runCopyJob, type CopyJobOptions, type CopyRequest, type PutRequest } from '../copy-jobs/index.ts'
import { OPEN_DIRECTORY, openTop, sharedPathOf } from '../tree/index.ts'
import { openPart } from '../volume/device-mounts.ts'

/** The part of a container's files that contains a path. */
export interface FilesView {
  /** Path on the host of the root file system, volume or bound directory. */
  readonly root: string
  /** Whether `root` leads to the root directory of a running process, which may have called chroot(2). */
  readonly isOfProcess?: boolean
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
    throw conflict('file-mount', `${base} is a file of the host: copy ${root} there, or start the container`, { cause })
  }
}

async function withView<T>({ view }: InContainer, work: (directory: string) => Promise<T>): Promise<T> {
  using opened = new DisposableStack()
  return await work(sharedPathOf(opened.adopt(openRoot(view), closeSync)))
}

function toOptions({ containerId, owners }: InContainer, streams: Streams): CopyJobOptions {
  return { ...streams, subject: containerId, owners }
}

/** @throws as `openRoot` */
export function statArchive(request: CopyRequest & InContainer, streams: Streams) {
  const options = toOptions(request, streams)
  return withView(request, (source) => runCopyJob('statArchive', { ...request, source }, options))
}

/** @throws as `openRoot` */
export function getArchive(request: CopyRequest & InContainer, streams: Streams) {
  const options = toOptions(request, streams)
  return withView(request, (source) => runCopyJob('getArchive', { ...request, source }, options))
}

/** @throws as `openRoot` */
export function putArchive(request: PutRequest & InContainer, streams: Streams) {
  const options = toOptions(request, streams)
  return withView(request, (target) => runCopyJob('putArchive', { ...request, target }, options))
}
