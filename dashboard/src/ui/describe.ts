/** Says in a few words how services, nodes and tasks are doing, the same way on every page. */
import type { Node } from '../../../src/shared/api-types/cluster.ts'
import type { Problem } from '../../../src/shared/api-types/status.ts'
import type { Service, Task } from '../../../src/shared/api-types/swarm.ts'
import { stackOf } from '../../../src/shared/base/stack-labels.ts'

/** `idle` is off on purpose, and `busy` is a change in progress. Only `warning` and `danger` mean trouble. */
export type Tone = 'ok' | 'idle' | 'busy' | 'warning' | 'danger'

export interface Description {
  readonly tone: Tone
  readonly text: string
}

export const nodeNameOf = (node: Node): string => node.Description.Hostname ?? node.ID
export const serviceNameOf = (service: Service): string => service.Spec.Name ?? service.ID
/** Returns '' for a service without a stack. */
export const serviceStackOf = (service: Service): string => stackOf(service.Spec.Labels ?? undefined)

export const toTone = ({ Severity }: Problem): Tone => (Severity === 'critical' ? 'danger' : 'warning')

export const affectsService = ({ Subject, Services }: Problem, name: string): boolean =>
  (Subject.Type === 'service' && Subject.Name === name) || Services.includes(name)

const ENDED = new Set(['complete', 'shutdown', 'failed', 'rejected', 'remove', 'orphaned'])
export const hasEnded = (task: Task): boolean => ENDED.has(task.Status.State)

const SERVICE_PROBLEMS: Partial<Record<Problem['Kind'], string>> = {
  'crash-loop': 'Keeps crashing',
  unhealthy: 'Unhealthy',
  'start-waiting': 'Waits to start',
  'stopped-after-reboot': 'Still stopped after a reboot',
  'update-paused': 'Update paused',
  'job-failed': 'Failed',
  'release-failed': 'Release failed',
  'git-unreachable': 'Repository unreachable',
  'git-undeployed': 'Commit not deployed',
  'builder-missing': 'No builder',
  'git-drift': 'Changed by hand',
  'route-conflict': 'Route conflict',
  'route-errors': 'Responds with errors',
  'route-lost': 'Lost a domain',
  'route-invalid': 'Route is invalid',
}

/** Describes a service of `useServices`. Missing tasks are trouble only once the cluster reports a problem. */
export function describeService(service: Service, problems: readonly Problem[] = []): Description {
  const { RunningTasks: running = 0, DesiredTasks: desired = 0 } = service.ServiceStatus ?? {}
  const problem = problems.find((each) => affectsService(each, serviceNameOf(service)))
  if (problem) {
    const lack = running >= desired ? 'Has a problem' : running === 0 ? 'Down' : 'Lacks tasks'
    return { tone: toTone(problem), text: SERVICE_PROBLEMS[problem.Kind] ?? lack }
  }
  if (service.StopStatus?.Starting === true) return { tone: 'busy', text: 'Starting' }
  if (service.StopStatus?.Whole === true && running > 0) return { tone: 'busy', text: 'Stopping' }
  if (service.StopStatus) return { tone: 'idle', text: running > 0 ? 'Partly stopped' : 'Stopped' }
  if (service.UpdateStatus?.State === 'updating') return { tone: 'busy', text: 'Updating' }
  if (service.UpdateStatus?.State === 'rollback_started') return { tone: 'busy', text: 'Rolling back' }
  if (service.ScheduleStatus && running === 0) return { tone: 'idle', text: 'Scheduled' }
  const completed = service.ServiceStatus?.CompletedTasks ?? 0
  // A service that has finished desires no tasks.
  const isDone = service.JobStatus ? desired <= completed : desired === 0 && completed > 0
  if (isDone && running === 0) return { tone: 'idle', text: 'Completed' }
  if (running < desired) return { tone: 'busy', text: 'Starting' }
  if (running > desired) return { tone: 'busy', text: 'Stopping tasks' }
  if (desired === 0) return { tone: 'idle', text: service.ScalingStatus ? 'Asleep' : 'Stopped' }
  return { tone: 'ok', text: 'Running' }
}

export function describeNode({ Status, Spec, ManagerStatus }: Node): Description {
  if (Status.State === 'down') return { tone: Spec.Availability === 'drain' ? 'idle' : 'danger', text: 'Down' }
  if (Status.State !== 'ready') return { tone: 'busy', text: 'Connecting' }
  if (Status.Conditions !== undefined) return { tone: 'warning', text: 'Unhealthy' }
  if (ManagerStatus?.Reachability === 'unreachable') return { tone: 'warning', text: 'Manager unreachable' }
  if (Spec.Availability === 'drain') return { tone: 'idle', text: 'Drained' }
  if (Spec.Availability === 'pause') return { tone: 'idle', text: 'Paused' }
  return { tone: 'ok', text: 'Ready' }
}
