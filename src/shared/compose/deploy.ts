/**
 * Converts the `deploy` section of a service, and the keys outside it that mean the same, to parts of a ServiceSpec.
 * Follows docker/cli, cli/compose/convert/service.go.
 */
import type { DeviceRequest } from '../api-types/containers.ts'
import type {
  GenericResource,
  Placement,
  ResourceRequirements,
  ServiceMode,
  TaskRestartPolicy,
  UpdateConfig,
} from '../api-types/swarm.ts'
import { ALL_DEVICES } from '../base/device-requests.ts'
import { errorAt } from './errors.ts'
import type { ComposeDeploy, ComposeService, ComposeDeviceRequest } from './schema.ts'
import { filled, given } from './values.ts'

const toNanoCpus = (cpus: number | undefined): number | undefined =>
  cpus === undefined ? undefined : Math.round(cpus * 1e9)

/**
 * Keys such as `mem_limit` and `cpus` apply unless `deploy.resources` sets the same limit.
 *
 * @throws invalid-argument `compose-file`
 */
export function toResources(place: string, service: ComposeService): ResourceRequirements {
  const { limits, reservations } = service.deploy?.resources ?? {}
  const generic = reservations?.generic_resources?.map(({ discrete_resource_spec: spec }): GenericResource => ({
    DiscreteResourceSpec: given({ Kind: spec?.kind, Value: spec?.value }),
  }))
  const gpus = (service.gpus ?? []).map((request) => ({ ...request, capabilities: ['gpu'] }))
  const devices = [...(reservations?.devices ?? []), ...gpus].map((request) => toDeviceRequest(place, request))
  return given({
    Limits: filled({
      NanoCPUs: toNanoCpus(limits?.cpus ?? service.cpus),
      MemoryBytes: limits?.memory ?? service.mem_limit,
      Pids: limits?.pids ?? service.pids_limit,
    }),
    Reservations: filled({
      NanoCPUs: toNanoCpus(reservations?.cpus),
      MemoryBytes: reservations?.memory ?? service.mem_reservation,
      GenericResources: generic,
      Devices: devices.length > 0 ? devices : undefined,
    }),
  })
}

/** As in Compose, a request without a count or ids means all devices. */
function toDeviceRequest(place: string, request: ComposeDeviceRequest): DeviceRequest {
  const count = request.count ?? (request.device_ids === undefined ? 'all' : '0')
  if (!/^(all|-1|\d+)$/.test(count))
    throw errorAt(place, `${place}: the count of devices must be a number or "all", not "${count}"`)
  return given({
    Driver: request.driver,
    Count: count === 'all' ? ALL_DEVICES : Number(count),
    DeviceIDs: request.device_ids,
    Capabilities: request.capabilities && [request.capabilities],
    Options: request.options,
  })
}

/**
 * The key `restart` applies when there is no `deploy.restart_policy`.
 *
 * @throws invalid-argument `compose-file`
 */
export function toRestartPolicy(place: string, { deploy, restart }: ComposeService): TaskRestartPolicy | undefined {
  const policy = deploy?.restart_policy
  if (policy !== undefined)
    return given({
      Condition: policy.condition,
      Delay: policy.delay,
      MaxAttempts: policy.max_attempts,
      Window: policy.window,
    })
  if (!restart || restart === 'no') return undefined
  if (restart === 'always' || restart === 'unless-stopped') return { Condition: 'any' }
  if (restart === 'on-failure') return { Condition: 'on-failure' }
  const attempts = /^on-failure:(\d+)$/.exec(restart)?.[1]
  if (attempts !== undefined) return { Condition: 'on-failure', MaxAttempts: Number(attempts) }
  throw errorAt(
    `${place}.restart`,
    `${place}.restart must be no, always, unless-stopped, on-failure or on-failure:TIMES`,
  )
}

export function toPlacement(placement: ComposeDeploy['placement'] = {}): Placement {
  return given({
    Constraints: placement.constraints,
    Preferences: placement.preferences?.map(({ spread }) => ({ Spread: given({ SpreadDescriptor: spread }) })),
    MaxReplicas: placement.max_replicas_per_node,
  })
}

/** @throws invalid-argument `compose-file` */
export function toMode(place: string, { deploy, scale }: ComposeService): ServiceMode {
  const mode = deploy?.mode ?? 'replicated'
  const replicas = deploy?.replicas ?? scale
  switch (mode) {
    case 'global':
    case 'global-job':
      if (replicas !== undefined)
        throw errorAt(
          `${place}.deploy.replicas`,
          `${place}.deploy.replicas can only be used with replicated or replicated-job mode`,
        )
      return mode === 'global' ? { Global: {} } : { GlobalJob: {} }
    case 'replicated':
      return { Replicated: { Replicas: replicas ?? 1 } }
    case 'replicated-job':
      return { ReplicatedJob: given({ MaxConcurrent: replicas, TotalCompletions: replicas }) }
    default:
      throw errorAt(
        `${place}.deploy.mode`,
        `${place}.deploy.mode: unknown mode: ${mode} (replicated, global, replicated-job or global-job)`,
      )
  }
}

export function toUpdateConfig(config: ComposeDeploy['update_config']): UpdateConfig | undefined {
  if (config === undefined) return undefined
  return given({
    Parallelism: config.parallelism ?? 1,
    Delay: config.delay,
    FailureAction: config.failure_action,
    Monitor: config.monitor,
    MaxFailureRatio: config.max_failure_ratio,
    Order: config.order,
  })
}
