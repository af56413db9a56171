/**
 * Decides which container is evicted when a node's memory runs out. Pure. docs/design/eviction.md explains the rules.
 *
 * Callers keep a `MemoryHistory` for each running container, add readings to it, and call `chooseVictim`. They evict
 * one container at a time, and measure again when it has exited.
 */
export { addReading, adoptHistory, findSteadyGrowth, NEW_HISTORY, type MemoryHistory } from './history.ts'
export {
  dependsOnProcessSize,
  toProcessScore,
  planOomScores,
  planStartScore,
  LIKELY_LEAK_SCORE,
  EXPENDABLE_SCORE,
} from './oom-scores.ts'
export {
  chooseVictim,
  hasData,
  isOomImminent,
  rankVictims,
  type MemoryRoom,
  type MemoryUser,
  type Victim,
} from './victims.ts'
