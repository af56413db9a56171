/**
 * Validates a service spec, except for references to other objects. The rules for single fields are in their rows in
 * `src/shared/service-spec`. The rules here compare several fields.
 */
import {
  PublishMode,
  ResolutionMode,
  type Placement,
  type ResourceRequirements,
  ServiceSpec,
  type TaskSpec,
} from '../../../proto/gen/objects.ts'
import { notImplemented } from '../base/errors.ts'
import { validateFields, validateTemplates } from '../service-spec/index.ts'
import { parseConstraint } from '../constraint/index.ts'
import { isStrategyName, STRATEGY_NAMES } from '../service-spec/strategies.ts'
import { isJobMode } from '../service-spec/lookups.ts'
import { MAX_TRANSACTION_BYTES, MAX_TRANSACTION_CHANGES } from '../base/limits.ts'
import { trackedMounts } from '../volumes/tracked-mounts.ts'
import { badField } from './bad-field.ts'
import { validateAnnotations } from './annotations.ts'
import { validateReplicatedMounts } from './replicated-mounts.ts'

/** One transaction assigns a task, and claims its volumes. */
const MAX_VOLUMES = MAX_TRANSACTION_CHANGES - 1
/** An updated service keeps its previous spec too. Both must fit into one transaction, with the service's endpoint. */
const MAX_SPEC_KIB = MAX_TRANSACTION_BYTES / 1_024 / 2 - 12

/** @throws invalid-argument `bad-spec` (fact `field`), `bad-constraint`, `unknown-constraint-key` */
export function validateServiceSpec(
  spec: ServiceSpec | undefined,
): asserts spec is ServiceSpec & { readonly task: TaskSpec } {
  if (spec === undefined) throw badField('', 'invalid argument')
  validateAnnotations(spec.annotations)
  const { task, mode, endpoint } = spec
  if (task === undefined) throw badField('TaskTemplate', 'TaskSpec: missing runtime')
  if (task.runtime === undefined) throw badField('TaskTemplate.ContainerSpec', 'TaskSpec: missing runtime')
  if (task.runtime.$case !== 'container')
    throw notImplemented('runtime-unknown', 'RuntimeSpec: unimplemented runtime in service spec')
  if (mode?.mode === undefined) throw badField('Mode', 'Unrecognized service mode')
  if (isJobMode(spec) && spec.update !== undefined)
    throw badField(
      'UpdateConfig',
      'Jobs may not have an update config',
      'remove update_config, or the --update-* flags',
    )
  // A job never uses its rollback config.
  validateFields(isJobMode(spec) ? { ...spec, rollback: undefined } : spec)
  validateSize(spec)
  validateTemplates(spec)
  if (task.resources !== undefined) validateMemory(task.resources)
  if (task.placement !== undefined) validatePlacement(task.placement)
  validateReplicatedMounts(spec)
  if (trackedMounts(task).length > MAX_VOLUMES)
    throw badField('TaskTemplate.ContainerSpec.Mounts', `a service can mount at most ${MAX_VOLUMES} volumes`)
  if (spec.rebalance && mode.mode.$case !== 'replicated')
    throw badField('Rebalance', 'rebalance can only be used with replicated services')
  if (endpoint?.mode === ResolutionMode.DNSRR && endpoint.ports.some((port) => port.mode === PublishMode.INGRESS))
    throw badField(
      'EndpointSpec.Mode',
      "EndpointSpec: port published with ingress mode can't be used with dnsrr mode",
      'publish it with mode=host, or use the endpoint mode vip',
    )
}

function validateSize(spec: ServiceSpec): void {
  const sizeKib = Math.ceil(ServiceSpec.encode(spec).finish().length / 1_024)
  if (sizeKib <= MAX_SPEC_KIB) return
  throw badField(
    '',
    `the service's spec has ${sizeKib} KiB, and the limit is ${MAX_SPEC_KIB} KiB`,
    'move large variables or labels into a config or a secret',
  )
}

function validateMemory({ limits, reservations, swapBytes }: ResourceRequirements): void {
  const limit = limits?.memoryBytes ?? 0
  const reserved = reservations?.memoryBytes ?? 0
  if (limit !== 0 && reserved > limit) {
    throw badField(
      'TaskTemplate.Resources.Reservations.MemoryBytes',
      `invalid memory reservation ${reserved}: Must not be more than the limit ${limit}`,
      'lower --reserve-memory, or raise --limit-memory',
    )
  }
  if (limit === 0 && swapBytes !== undefined)
    throw badField(
      'TaskTemplate.Resources.SwapBytes',
      'memory swap provided, but no memory-limit was set',
      'add --limit-memory',
    )
}

function validatePlacement({ constraints, strategy }: Placement): void {
  for (const { key, equal, value } of constraints.map(parseConstraint)) {
    if (equal && key.toLowerCase() === 'node.role' && !/^(manager|worker)$/i.test(value))
      throw badField('TaskTemplate.Placement.Constraints', `node.role must be manager or worker, not '${value}'`)
  }
  if (strategy !== '' && !isStrategyName(strategy)) {
    throw badField(
      'TaskTemplate.Placement.Strategy',
      `unknown placement strategy '${strategy}' (allowed: ${STRATEGY_NAMES.join(', ')})`,
    )
  }
}
