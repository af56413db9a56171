/**
 * Copies hostile files in a sandbox: for `docker cp`, for COPY and ADD, and to fill volumes.
 *
 * Promises: a job runs in a helper process that has only the job's directories, so a missing check of a path does not
 * lead to the host. When a job has ended, or its archive is closed, the helper no longer holds these directories.
 *
 * Callers name each directory by a path that only the host can change, or by a descriptor's path. Directories that may
 * hang are passed only from a job of src/runtime/file-jobs.
 */
export type { CopyRequest, PathStat, PutRequest } from './archives.ts'
export { openDestination, toCopyError, type CopiedFiles } from './build-files.ts'
export type { LinkRules } from './guarded-links.ts'
export { awaitHelpers } from './helper.ts'
export { runCopyJob, type CopyJobOptions } from './launch.ts'
export { ALIVE_MS, toError, toReport, type Report } from './reports.ts'
