/** Lists the jobs. Requests and results are plain data, except that a result may have a stream named `archive`. */
import { chownSync, closeSync, mkdirSync, opendirSync } from 'node:fs'
import type { Readable } from 'node:stream'
import { MNT_DETACH, unmount } from '../layers/linux/syscalls.ts'
import { makeDirectoryInRoot, openTop, readAccounts, type Owner } from '../tree/index.ts'
import { copyUp } from '../volume/copy-up.ts'
import { bindPart, mountDevice } from '../volume/device-mounts.ts'
import { getArchive, putArchive, statArchive } from './views.ts'
import { findBindSource, kindOf } from './bind-sources.ts'
import { findDatabaseFiles } from './database-files.ts'
import { hasFiles, hasFilesInRoot } from './has-files.ts'
import { createHostDirectory, describeHostPath } from './host-directories.ts'
import { findDirectoriesWith } from './marked-directories.ts'
import { measureSpace, measureWritten } from './space.ts'
import { writeSeed } from '../volume/seed.ts'
import { compareSeed } from '../volume/seed-comparison.ts'

export interface JobStreams {
  readonly upload?: Readable | undefined
  readonly signal?: AbortSignal | undefined
}

const JOBS = {
  statArchive,
  getArchive,
  putArchive,
  copyUp,
  writeSeed,
  compareSeed,
  mountDevice,
  bindPart,
  unmount: (path: string) => unmount(path, MNT_DETACH),
  kindOf,
  findBindSource,
  findDatabaseFiles,
  findDirectoriesWith,
  createHostDirectory,
  describeHostPath,
  hasFiles,
  hasFilesInRoot,
  measureSpace,
  measureWritten,
  makePart: ({
    root,
    path,
    owner,
  }: {
    readonly root: string
    readonly path: string
    readonly owner: Owner | undefined
  }) => makeDirectoryInRoot(root, path, owner),
  makeDirectory({ path, owner }: { readonly path: string; readonly owner: Owner | undefined }): void {
    mkdirSync(path, { recursive: true, mode: 0o755 })
    if (owner) chownSync(path, owner.uid, owner.gid)
  },
  giveEmptyDirectory({ path, owner }: { readonly path: string; readonly owner: Owner }): void {
    using directory = opendirSync(path)
    if (directory.readSync() === null) chownSync(path, owner.uid, owner.gid)
  },
  readAccounts(processRoot: string): ReturnType<typeof readAccounts> {
    const rootFd = openTop(processRoot)
    try {
      return readAccounts(rootFd)
    } finally {
      closeSync(rootFd)
    }
  },
}

export type JobName = keyof typeof JOBS
/** These jobs compute on a record that a container can write, so they must never run in essaimd's process. */
export type LimitedJobName = 'writeSeed' | 'compareSeed'
export type JobRequest<Name extends JobName> = Parameters<(typeof JOBS)[Name]>[0]
export type JobResult<Name extends JobName> = Awaited<ReturnType<(typeof JOBS)[Name]>>

export async function perform(name: JobName, request: unknown, streams: JobStreams): Promise<unknown> {
  return await (JOBS[name] as (request: unknown, streams: JobStreams) => unknown)(request, streams)
}
