/**
 * The logs of services, including removed tasks: each node keeps its own, and a manager searches all nodes.
 *
 * A log file that the engine would delete is moved to the node's archive instead (`archive.ts`). So a line is in
 * exactly one file, a running container costs nothing, and a crash loses nothing. Short-lived processes compress,
 * delete and search the files (`process.ts`). They have limits of time and memory, and no pattern of a user runs in
 * essaimd.
 *
 * `cluster-search.ts` and `node-search.ts` are not exported here, so that the daemon can load them at the first search.
 */
export { LogArchive } from './archive.ts'
export type { ClusterLogs, FoundLine, LogSearch } from './contract.ts'
export { LogJobs } from './jobs.ts'
