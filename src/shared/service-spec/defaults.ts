/** The default values of a service's spec. */
import { DnsConfig, FailureAction, Placement, ResourceRequirements } from '../../../proto/gen/objects.ts'
import {
  RestartCondition,
  UpdateOrder,
  type ServiceSpec,
  type TaskSpec,
  type UpdateConfig,
} from '../../../proto/gen/objects.ts'

const SECOND_NS = 1_000_000_000

const UPDATE_DEFAULTS: UpdateConfig = {
  parallelism: 1,
  delayNs: 0,
  failureAction: FailureAction.PAUSE,
  monitorNs: 5 * SECOND_NS,
  maxFailureRatio: 0,
  order: UpdateOrder.STOP_FIRST,
}

/** Fills in the default values of a spec, for `inspect` with `insertDefaults` and for comparisons. */
export function withDefaults(spec: ServiceSpec): ServiceSpec {
  const job = spec.mode?.mode?.$case === 'replicatedJob' || spec.mode?.mode?.$case === 'globalJob'
  return {
    ...spec,
    task: spec.task && taskDefaults(spec.task),
    update: job ? spec.update : updateDefaults(spec.update),
    rollback: job ? spec.rollback : updateDefaults(spec.rollback),
  }
}

function updateDefaults(config: UpdateConfig | undefined): UpdateConfig {
  return config === undefined
    ? UPDATE_DEFAULTS
    : { ...config, monitorNs: config.monitorNs ?? UPDATE_DEFAULTS.monitorNs }
}

function taskDefaults(task: TaskSpec): TaskSpec {
  const { runtime, restart } = task
  return {
    ...task,
    resources: task.resources ?? ResourceRequirements.create(),
    restart: restart
      ? { ...restart, delayNs: restart.delayNs ?? 5 * SECOND_NS }
      : { condition: RestartCondition.ANY, delayNs: 5 * SECOND_NS, maxAttempts: 0 },
    placement: task.placement ?? Placement.create(),
    ...(runtime?.$case === 'container' && {
      runtime: {
        $case: 'container',
        value: {
          ...runtime.value,
          stopGracePeriodNs: runtime.value.stopGracePeriodNs ?? 10 * SECOND_NS,
          dns: runtime.value.dns ?? DnsConfig.create(),
        },
      },
    }),
  }
}
