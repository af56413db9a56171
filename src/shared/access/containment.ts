/** Decides how a contained stack's tasks and builds are isolated from their node. See docs/design/containment.md. */
import { MountType, type BuildSpec, type Containment } from '../../../proto/gen/objects.ts'
import type { ContainerSpec, Mount, ServiceSpec, TaskSpec } from '../../../proto/gen/objects.ts'
import { CONFINED_LABEL } from '../base/stack-labels.ts'
import { DEFAULT_CAPABILITY } from '../service-spec/container.ts'
import { isTimeZonePath, isTmpfsVolume } from '../volumes/harmless-mounts.ts'
import { stackAccountId } from './accounts.ts'
import { reportMissing } from './refusals.ts'
import { grantsOf, stackOwning, type Deployer, type WholeStore } from './users.ts'

type StoredObjects = Pick<WholeStore, 'get' | 'cluster'>
type TaskOrigin = Pick<ServiceSpec, 'annotations' | 'task'>

export const isContained = (facts: StoredObjects, stack: string): boolean =>
  facts.get('stackSettings', stack)?.contained === true

/** Returns the default containment of a stack's services, or undefined if the stack is not contained. */
function findStackContainment(facts: StoredObjects, stack: string): Containment | undefined {
  if (!isContained(facts, stack)) return undefined
  const account = facts.get('user', stackAccountId(stack))
  const granted = account === undefined ? [] : grantsOf(account, 'Reach')
  return {
    stack,
    ownIds: true,
    blocksMetadata: !granted.includes('metadata'),
    blocksNodePorts: !granted.includes('node-ports'),
  }
}

/** Returns the value for `Task.containment`. */
export function findTaskContainment(facts: StoredObjects, spec: TaskOrigin | undefined): Containment | undefined {
  const ofStack = findStackContainment(facts, stackOwning({ spec }))
  if (ofStack === undefined || spec === undefined) return undefined
  const hasOwnNetwork = !usesHostNetwork(facts, spec.task)
  return {
    stack: ofStack.stack,
    ownIds: findHostUse(facts, spec.task) === undefined,
    blocksMetadata: ofStack.blocksMetadata && hasOwnNetwork,
    blocksNodePorts: ofStack.blocksNodePorts && hasOwnNetwork && !hasAdminsGateway(spec),
  }
}

interface StackBuild {
  readonly stack: string
  readonly spec: BuildSpec
  /** The service for which the image is built. */
  readonly service: ServiceSpec | undefined
  readonly isAdminOnly: boolean
}

/**
 * Returns the containment of a build, or undefined if the stack is not contained.
 *
 * A build gets none of its service's mounts and privileges. In an admin-only stack, it inherits `userns_mode: host`,
 * because an image with very high user ids needs the host's ids both to build and to run.
 */
export function findBuildContainment(facts: StoredObjects, build: StackBuild): Containment | undefined {
  const ofStack = findStackContainment(facts, build.stack)
  if (ofStack === undefined || !build.isAdminOnly) return ofStack
  const runtime = build.service?.task?.runtime
  const keepsHostIds = runtime?.$case === 'container' && runtime.value.usernsMode === 'host'
  const namesGateway = build.spec.extraHosts.some((entry) => /[:=]host-gateway$/.test(entry))
  return { ...ofStack, ownIds: !keepsHostIds, blocksNodePorts: ofStack.blocksNodePorts && !namesGateway }
}

export function namesHostGateway(task: TaskSpec | undefined): boolean {
  return task?.runtime?.$case === 'container' && task.runtime.value.hosts.some((line) => /^host-gateway\s/.test(line))
}

/**
 * Returns whether an admin gave the service a `host-gateway` entry, which opens the node's ports. Many Compose files
 * for development have an unused entry, so a delegated stack may have it too, but it then opens no port.
 */
const hasAdminsGateway = ({ annotations, task }: TaskOrigin): boolean =>
  namesHostGateway(task) && !(CONFINED_LABEL in (annotations?.labels ?? {}))

/**
 * Denies a deployer access to a service for which an admin has opened the node's ports.
 * @throws permission-denied `not-granted`
 */
export function authorizeHostGateway(deployer: Deployer, spec: TaskOrigin): void {
  const stack = stackOwning({ spec })
  if (!hasAdminsGateway(spec) || findStackContainment(deployer.facts, stack)?.blocksNodePorts !== true) return
  if (grantsOf(deployer.user, 'Reach').includes('node-ports')) return
  const action = 'use a service that reaches its node at host-gateway'
  reportMissing(deployer, 'TaskTemplate.ContainerSpec.Hosts', action, ['Reach', 'node-ports'])
}

/** The non-default capabilities that also work inside a user namespace. */
const NAMESPACED_CAPABILITY = /^(CAP_)?(NET_ADMIN|NET_BROADCAST|SYS_PTRACE|IPC_OWNER)$/i

/**
 * Returns why a service needs the host's user ids, as a clause such as `is privileged`, or undefined if it does not.
 * Each reason is a setting that requires an admin or a grant. Viewers can read the clause, so it quotes no path or
 * option.
 */
export function findHostUse(facts: StoredObjects, task: TaskSpec | undefined): string | undefined {
  if (task?.runtime?.$case !== 'container') return undefined
  if (usesHostNetwork(facts, task)) return "uses the host's network"
  const { devices = [], reservations } = task.resources ?? {}
  if (devices.length > 0 || (reservations?.generic.length ?? 0) > 0) return 'reserves a device'
  const container = task.runtime.value
  const mounts = container.mounts.filter((mount) => !isHarmless(mount))
  return findHostSetting(container) ?? mounts.map(findHostMount).find((use) => use !== undefined)
}

const usesHostNetwork = (facts: StoredObjects, task: TaskSpec | undefined): boolean =>
  task?.networks.some(({ target }) => facts.get('network', target)?.spec?.driver?.name === 'host') === true

function findHostSetting(container: ContainerSpec): string | undefined {
  if (container.usernsMode === 'host') return 'has userns_mode: host'
  if (container.privileged) return 'is privileged'
  if ([container.pidMode, container.ipcMode].some((mode) => /^(host$|container:)/.test(mode)))
    return 'shares a PID or IPC namespace'
  if (container.devices.length > 0) return 'uses a device'
  if (Object.keys(container.sysctls).some((name) => !name.startsWith('net.'))) return 'sets a sysctl outside net.*'
  const capability = container.capabilityAdd.find(
    (name) => !DEFAULT_CAPABILITY.test(name) && !NAMESPACED_CAPABILITY.test(name),
  )
  return capability && `has the capability ${capability}`
}

function isHarmless({ type, source, readOnly, volume }: Mount): boolean {
  if (type === MountType.BIND) return readOnly && isTimeZonePath(source)
  return volume !== undefined && isTmpfsVolume(volume.driverName, volume.driverOptions)
}

function findHostMount({ type, volume }: Mount): string | undefined {
  if (type === MountType.BIND) return 'mounts a host directory'
  if (type !== MountType.VOLUME || volume === undefined) return undefined
  if (!['', 'local', 'replicated'].includes(volume.driverName)) return 'mounts a volume of a plugin'
  return 'device' in volume.driverOptions ? 'mounts a volume with a device, such as NFS' : undefined
}
