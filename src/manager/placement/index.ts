/**
 * Decides for all loops whether a task can run on a node, and if not, why.
 *
 * Pure. `filters.ts` has every rule once. The scheduler applies them to its table of nodes, and the orchestrator to the
 * store (`refusalOn`). A refusal has a `kind` for code and a text for people. No code reads the text.
 */
export {
  belongsOn,
  checksFor,
  explainRefusals,
  firstRefusal,
  type ClusterFacts,
  type NodeCheck,
  type NodeRoom,
  type RefusalKind,
} from './filters.ts'
export {
  capEstimate,
  ESTIMATE_MARGIN,
  findEstimate,
  MAX_TASK_BYTES,
  NO_FOOTPRINT,
  raiseAfterKills,
  toDeclaredResources,
  toFootprint,
  type Footprint,
} from './footprint.ts'
export {
  computeBalance,
  computeCrowdingLimit,
  findFootprint,
  NO_SAMPLES,
  type MemoryBalance,
  type SamplesByNode,
} from './headroom.ts'
export { claim, computeFreeResources, demandOn, NO_FREE_RESOURCES, type FreeResources } from './generic-resources.ts'
export { computeGroupKey, GroupKeys, toRequirement, type Requirement } from './requirement.ts'
export { orderBySpread, Spread, toSpreadPath, type SpreadChange, type SpreadPath } from './spread.ts'
export {
  memoryForTasks,
  refusalAmong,
  refusalOfAll,
  refusalOn,
  takesTasks,
  toNetworkFacts,
  type NetworkFacts,
} from './stored.ts'
