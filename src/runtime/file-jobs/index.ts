/**
 * Works on the files of volumes and mounted host directories, whose file system may stop responding (NFS, FUSE).
 *
 * A system call on such a file system waits without limit. On the main thread it would stop essaimd, and four such
 * calls would occupy all of libuv's pool. So a job on such files runs in a process of its own, which is killed when it
 * hangs. That costs a tenth of a second, so jobs on local files run in the caller's process.
 *
 * Callers must pass the result of `mayHang(path)` to `runFileJob`, and make no system call on that path themselves.
 */
import { runInProcess, type JobProcessOptions } from './launch.ts'
import { perform, type JobName, type JobRequest, type JobResult, type LimitedJobName } from './table.ts'

export type { LinkRules, PathStat } from '../copy-jobs/index.ts'
export { checkLink, isWithin, type BindSource } from './bind-sources.ts'
export { readPostgresVersion } from './database-files.ts'
export type { TreeMount } from './mount-tree.ts'
export type { FilesView } from './views.ts'
export { adaptOwners, hasRemoteMount, mayHang } from './remote.ts'
export type { FileSystemSpace } from './space.ts'

export interface JobOptions extends JobProcessOptions {
  readonly mayHang: boolean
}

/**
 * Runs a job of table.ts, in its own process if `options.mayHang` is set.
 *
 * @throws the job's error; deadline-exceeded `file-system-hangs`; the signal's reason
 */
export async function runFileJob<Name extends Exclude<JobName, LimitedJobName>>(
  name: Name,
  request: JobRequest<Name>,
  options: JobOptions,
): Promise<JobResult<Name>> {
  const result = options.mayHang ? runInProcess({ name, request }, options) : perform(name, request, options)
  return (await result) as JobResult<Name>
}

/**
 * Runs a job in its own process, with a limited heap. The kernel kills that process first if the node lacks memory.
 *
 * @throws as `runFileJob`; internal `file-job-lost` if the job needs too much memory
 */
export async function runLimitedJob<Name extends LimitedJobName>(
  name: Name,
  request: JobRequest<Name>,
  options: JobProcessOptions,
): Promise<JobResult<Name>> {
  return (await runInProcess({ name, request, isLimited: true }, options)) as JobResult<Name>
}
