/**
 * Estimates how much memory and CPU one task of each service needs, from the samples that the nodes send every 10 s.
 *
 * `peaks.ts` and `estimator.ts` decide without I/O, and `loop.ts` stores the results on the leader. An estimate is
 * status: it never changes a spec, replaces a task or becomes a limit. `../placement/footprint.ts` reads it.
 */
export { EstimateLoop } from './loop.ts'
