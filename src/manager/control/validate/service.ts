/** Validates a service spec, except for references to other objects. */
import {
  PublishMode,
  ResolutionMode,
  type EndpointSpec,
  type Placement,
  type ResourceRequirements,
  type RestartPolicy,
  type ServiceMode,
  type ServiceSpec,
  type TaskSpec,
  type UpdateConfig,
} from '../../../../proto/gen/objects.ts'
import { problemOf } from '../../../base/device-requests.ts'
import { notImplemented } from '../../../base/errors.ts'
import { parseConstraint } from '../../constraint/index.ts'
import { strategyNames } from '../../scheduler/index.ts'
import { badField } from '../refusals.ts'
import { validateAnnotations } from './annotations.ts'
import { validateContainer } from './container.ts'

/** 0.001 CPU. */
const MINIMUM_NANO_CPUS = 1_000_000
/** The smallest container needs this much memory in the kernel. */
const MINIMUM_MEMORY_BYTES = 4 * 1024 * 1024
const LAST_PORT = 65_535

/** @throws invalid-argument `bad-spec` (fact `field`), `bad-constraint`, `unknown-constraint-key` */
export function validateServiceSpec(
  spec: ServiceSpec | undefined,
): asserts spec is ServiceSpec & { readonly task: TaskSpec } {
  if (spec === undefined) throw badField('', 'invalid argument')
  validateAnnotations(spec.annotations)
  if (spec.task === undefined) throw badField('TaskTemplate', 'TaskSpec: missing runtime')
  validateTask(spec.task)
  validateMode(spec.mode)
  if (isJob(spec)) {
    if (spec.update !== undefined) throw badField('UpdateConfig', 'Jobs may not have an update config')
  } else {
    validateUpdate('UpdateConfig', spec.update)
    validateUpdate('RollbackConfig', spec.rollback)
  }
  if (spec.rebalance && spec.mode?.mode?.$case !== 'replicated')
    throw badField('Rebalance', 'rebalance can only be used with replicated services')
  validateEndpoint(spec.endpoint)
}

export function isJob(spec: ServiceSpec): boolean {
  const mode = spec.mode?.mode?.$case
  return mode === 'replicatedJob' || mode === 'globalJob'
}

function validateTask(task: TaskSpec): void {
  const { resources, restart, placement, runtime } = task
  if (resources?.limits !== undefined) validateAmounts('Limits', resources.limits)
  if (resources?.reservations !== undefined) validateAmounts('Reservations', resources.reservations)
  const [limit, reserved] = [resources?.limits?.memoryBytes ?? 0, resources?.reservations?.memoryBytes ?? 0]
  if (limit !== 0 && reserved > limit) {
    throw badField(
      'TaskTemplate.Resources.Reservations.MemoryBytes',
      `invalid memory reservation ${reserved}: Must not be more than the limit ${limit}`,
    )
  }
  for (const { kind, named, discrete } of resources?.reservations?.generic ?? []) {
    if (named !== undefined || (discrete ?? 0) <= 0) {
      throw badField(
        'TaskTemplate.Resources.Reservations.GenericResources',
        `invalid argument for resource ${kind}: a count above 0 is expected`,
      )
    }
  }
  for (const problem of (resources?.devices ?? []).map(problemOf))
    if (problem !== undefined) throw badField('TaskTemplate.Resources.Reservations.Devices', problem)
  if (resources !== undefined) validateSwap(resources)
  if (restart !== undefined) validateRestart(restart)
  if (placement !== undefined) validatePlacement(placement)
  if (runtime === undefined) throw badField('TaskTemplate.ContainerSpec', 'TaskSpec: missing runtime')
  if (runtime.$case !== 'container')
    throw notImplemented('runtime-unknown', 'RuntimeSpec: unimplemented runtime in service spec')
  validateContainer(runtime.value)
}

function validateSwap({ limits, swapBytes, memorySwappiness = -1 }: ResourceRequirements): void {
  const field = 'TaskTemplate.Resources'
  if (memorySwappiness < -1 || memorySwappiness > 100)
    throw badField(
      `${field}.MemorySwappiness`,
      `invalid memory swappiness ${memorySwappiness}: 0 to 100, or -1 for the default`,
    )
  if (swapBytes === undefined) return
  if (swapBytes < -1)
    throw badField(`${field}.SwapBytes`, `invalid swap value ${swapBytes}: a number of bytes, or -1 for no limit`)
  if ((limits?.memoryBytes ?? 0) === 0)
    throw badField(`${field}.SwapBytes`, 'memory swap provided, but no memory-limit was set')
}

function validateAmounts(part: string, amounts: { readonly nanoCpus: number; readonly memoryBytes: number }): void {
  const field = `TaskTemplate.Resources.${part}`
  if (amounts.nanoCpus !== 0 && amounts.nanoCpus < MINIMUM_NANO_CPUS) {
    throw badField(`${field}.NanoCPUs`, `invalid cpu value ${amounts.nanoCpus / 1e9}: Must be at least 0.001`)
  }
  if (amounts.memoryBytes !== 0 && amounts.memoryBytes < MINIMUM_MEMORY_BYTES) {
    throw badField(`${field}.MemoryBytes`, `invalid memory value ${amounts.memoryBytes}: Must be at least 4MiB`)
  }
}

function validateRestart({ delayNs, windowNs, maxAttempts }: RestartPolicy): void {
  const field = 'TaskTemplate.RestartPolicy'
  if ((delayNs ?? 0) < 0) throw badField(`${field}.Delay`, 'TaskSpec: restart-delay cannot be negative')
  if ((windowNs ?? 0) < 0) throw badField(`${field}.Window`, 'TaskSpec: restart-window cannot be negative')
  if (maxAttempts < 0) throw badField(`${field}.MaxAttempts`, 'TaskSpec: restart-max-attempts cannot be negative')
}

function validatePlacement(placement: Placement): void {
  for (const { key, equal, value } of placement.constraints.map(parseConstraint)) {
    if (equal && key.toLowerCase() === 'node.role' && !/^(manager|worker)$/i.test(value))
      throw badField('TaskTemplate.Placement.Constraints', `node.role must be manager or worker, not '${value}'`)
  }
  for (const { spreadDescriptor } of placement.preferences) {
    if (!/^(node|engine)\.labels\../i.test(spreadDescriptor)) {
      throw badField(
        'TaskTemplate.Placement.Preferences',
        `unknown placement preference 'spread=${spreadDescriptor}' (allowed: node.labels.*, engine.labels.*)`,
      )
    }
  }
  if (placement.maxReplicasPerNode < 0)
    throw badField('TaskTemplate.Placement.MaxReplicas', 'max replicas per node cannot be negative')
  if (placement.strategy !== '' && !strategyNames().includes(placement.strategy)) {
    throw badField(
      'TaskTemplate.Placement.Strategy',
      `unknown placement strategy '${placement.strategy}' (allowed: ${strategyNames().join(', ')})`,
    )
  }
}

function validateMode(mode: ServiceMode | undefined): void {
  const chosen = mode?.mode
  if (chosen === undefined) throw badField('Mode', 'Unrecognized service mode')
  if (chosen.$case === 'replicated' && chosen.value.replicas < 0)
    throw badField('Mode.Replicated.Replicas', 'Number of replicas must be non-negative')
  if (chosen.$case !== 'replicatedJob') return
  if (chosen.value.maxConcurrent < 0)
    throw badField('Mode.ReplicatedJob.MaxConcurrent', 'Maximum concurrent jobs must not be negative')
  if (chosen.value.totalCompletions < 0)
    throw badField('Mode.ReplicatedJob.TotalCompletions', 'Total completed jobs must not be negative')
}

function validateUpdate(field: string, config: UpdateConfig | undefined): void {
  if (config === undefined) return
  if (config.parallelism < 0) throw badField(`${field}.Parallelism`, 'TaskSpec: update-parallelism cannot be negative')
  if (config.delayNs < 0) throw badField(`${field}.Delay`, 'TaskSpec: update-delay cannot be negative')
  if ((config.monitorNs ?? 0) < 0) throw badField(`${field}.Monitor`, 'TaskSpec: update-monitor cannot be negative')
  if (!(config.maxFailureRatio >= 0 && config.maxFailureRatio <= 1)) {
    throw badField(
      `${field}.MaxFailureRatio`,
      'TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1',
    )
  }
}

function validateEndpoint(endpoint: EndpointSpec | undefined): void {
  const field = 'EndpointSpec.Ports'
  const published = new Set<string>()
  for (const { protocol, targetPort, publishedPort, mode } of endpoint?.ports ?? []) {
    if (endpoint?.mode === ResolutionMode.DNSRR && mode === PublishMode.INGRESS) {
      throw badField(
        'EndpointSpec.Mode',
        "EndpointSpec: port published with ingress mode can't be used with dnsrr mode",
      )
    }
    if (targetPort < 1 || targetPort > LAST_PORT)
      throw badField(field, `EndpointSpec: invalid target port ${targetPort}`)
    if (publishedPort > LAST_PORT) throw badField(field, `EndpointSpec: invalid published port ${publishedPort}`)
    if (publishedPort === 0) continue
    const key = `${protocol}/${publishedPort}`
    if (published.has(key)) throw badField(field, 'EndpointSpec: duplicate published ports provided')
    published.add(key)
  }
}
