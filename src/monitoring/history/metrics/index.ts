/**
 * The metrics of nodes, services, tasks and routes. docs/design/metrics.md has the design.
 *
 * Each node measures itself every 10 s (`sampler.ts`) and writes once a minute (`recorder.ts`, `database.ts`). Managers
 * ask the nodes for each query (`cluster.ts`, loaded on demand), and keep a coarse copy for nodes that do not respond.
 * Nothing here delays a task, and a failure only leaves a gap.
 */
export { MetricsRecorder } from './recorder.ts'
export { readMachine } from './machine.ts'
export type { TaskReading } from './sampler.ts'
export { NodeSamples } from './node-samples.ts'
