/**
 * Describes in sentences what the leader's commits mean: deployments, failed tasks, lost nodes, backups.
 *
 * The leader's essaimd reads them from a stream, and stores them in the history store (`src/monitoring/history`).
 * Nothing is written to the Raft log. No sentence has the value of a variable, label or command.
 */
export { listChanges } from './changes.ts'
export { HistoryRecorder } from './recorder.ts'
export { hasJustEnded } from './tasks.ts'
