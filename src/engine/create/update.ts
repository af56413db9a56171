/** Implements `docker update`: changes the limits of a container, also while it runs. */
import { conflict, invalidArgument, messageOf } from '../../shared/base/errors.ts'
import type { ContainerUpdateRequest, HostConfig, Resources } from '../../shared/api-types/containers.ts'
import {
  deviceLimitWrites,
  planResources,
  version1Writes,
  version2Writes,
  type LimitWrite,
} from '../../runtime/spec/index.ts'
import type { OciResources } from '../../runtime/oci/runtime-spec.ts'
import type { Container } from '../container.ts'
import { cgroupOf, type EngineContext } from '../context.ts'
import { deviceNumbers } from '../lifecycle/devices.ts'
import { validateContainer, validateCpus, validateResources } from './validate.ts'

/** The fields that can be changed. All others in the request must be empty. */
export const CHANGEABLE_LIMITS = [
  'BlkioWeight',
  'CpuShares',
  'CpuPeriod',
  'CpuQuota',
  'CpusetCpus',
  'CpusetMems',
  'Memory',
  'MemoryReservation',
  'MemorySwap',
  'NanoCpus',
  'PidsLimit',
] as const

/** Limits for single block devices. A list in the request replaces the previous one, even if it is empty. */
export const DEVICE_LIMITS: readonly (keyof Resources)[] = [
  'BlkioWeightDevice',
  'BlkioDeviceReadBps',
  'BlkioDeviceWriteBps',
  'BlkioDeviceReadIOps',
  'BlkioDeviceWriteIOps',
]

/** Applies the changes. @returns warnings. @throws invalid-argument, conflict */
export function applyUpdate(
  context: EngineContext,
  container: Container,
  request: ContainerUpdateRequest,
): readonly string[] {
  if (container.removing) throw conflict('container-removing', `container is marked for removal and cannot be "update"`)
  refuseOthers(request)
  const { hostConfig } = container.facts
  const changed: Partial<Record<(typeof CHANGEABLE_LIMITS)[number], number | string>> = {}
  for (const key of CHANGEABLE_LIMITS) {
    const value = request[key]
    if (value !== undefined && value !== null && value !== 0 && value !== '') changed[key] = value
  }
  // For this limit, 0 does not mean "unchanged": it removes the limit, as negative values do.
  if (typeof request.PidsLimit === 'number') changed.PidsLimit = Math.max(0, request.PidsLimit)
  const policy = request.RestartPolicy?.Name
    ? { Name: request.RestartPolicy.Name, MaximumRetryCount: request.RestartPolicy.MaximumRetryCount ?? 0 }
    : hostConfig.RestartPolicy
  if (hostConfig.AutoRemove && policy.Name !== 'no')
    throw conflict('bad-update', 'Restart policy cannot be updated because AutoRemove is enabled for the container')
  checkSwap(hostConfig, changed)
  const updated: HostConfig = {
    ...hostConfig,
    ...(changed as Partial<Resources>),
    ...Object.fromEntries(DEVICE_LIMITS.map((key) => [key, request[key] ?? hostConfig[key]])),
    RestartPolicy: policy,
  }
  if (updated.NanoCpus > 0 && (updated.CpuPeriod > 0 || updated.CpuQuota > 0))
    throw invalidArgument(
      'bad-container',
      'Conflicting options: CPU Period or Quota cannot be updated as NanoCPUs has already been set',
    )
  validateResources(updated)
  validateContainer(container.facts.config, updated)
  // Check only the new values. The old ones may come from a time when the machine had more CPUs.
  validateCpus(changed as Partial<Resources>, context.kernel)
  const plan = planResources(updated, [], context.kernel.cgroups, deviceNumbers)
  if (container.running) writeLimits(context, cgroupOf(context, container), plan.resources, updated)
  if (container.running && DEVICE_LIMITS.some((key) => request[key]))
    writeDeviceLimits(context, cgroupOf(context, container), plan.resources)
  container.facts.hostConfig = updated
  context.records.save(container.record)
  return plan.warnings
}

/** As in Docker, a memory limit above the old swap limit requires a new swap limit too. */
function checkSwap(before: HostConfig, changed: Readonly<Record<string, number | string>>): void {
  const memory = changed['Memory']
  if (typeof memory !== 'number' || changed['MemorySwap'] !== undefined) return
  if (before.MemorySwap > 0 && memory > before.MemorySwap)
    throw invalidArgument(
      'bad-container',
      'Memory limit should be smaller than already set memoryswap limit, update the memoryswap at the same time',
    )
}

function refuseOthers(request: ContainerUpdateRequest): void {
  const known: readonly string[] = [...CHANGEABLE_LIMITS, ...DEVICE_LIMITS, 'RestartPolicy', 'KernelMemory']
  for (const [key, value] of Object.entries(request)) {
    const empty =
      value === null ||
      value === undefined ||
      value === 0 ||
      value === '' ||
      value === false ||
      (Array.isArray(value) && value.length === 0)
    if (!known.includes(key) && !empty) throw invalidArgument('bad-update', `${key} of a container cannot be updated`)
  }
}

function writeLimits(context: EngineContext, cgroup: string, resources: OciResources, hostConfig: HostConfig): void {
  const { cgroups } = context
  const unlimitedPids = hostConfig.PidsLimit === 0
  const writes =
    cgroups.version === 2
      ? version2Writes(
          resources,
          unlimitedPids,
          cgroups.read('io', cgroup, 'io.bfq.weight') === undefined ? 'io.weight' : 'io.bfq.weight',
        )
      : version1Writes(
          resources,
          unlimitedPids,
          Number(cgroups.read('memory', cgroup, 'memory.memsw.limit_in_bytes') ?? 0),
        )
  writeAll(context, cgroup, writes)
}

function writeDeviceLimits(context: EngineContext, cgroup: string, resources: OciResources): void {
  const { cgroups } = context
  const read = (controller: string, file: string): string | undefined => cgroups.read(controller, cgroup, file)
  writeAll(context, cgroup, deviceLimitWrites(resources, cgroups.version, read))
}

function writeAll({ cgroups }: EngineContext, cgroup: string, writes: readonly LimitWrite[]): void {
  for (const { controller, file, value } of writes) {
    try {
      cgroups.write(controller, cgroup, file, value)
    } catch (cause) {
      throw invalidArgument('update-failed', `Cannot update container: ${file}: ${messageOf(cause)}`, { cause })
    }
  }
}
