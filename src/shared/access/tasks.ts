/** Judges what the tasks of a service can reach: the host, and objects of other stacks. */
import { Mount, MountType, ServiceSpec, type Annotations, TaskState } from '../../../proto/gen/objects.ts'
import type { ContainerSpec, Network, Task, TaskSpec, Volume } from '../../../proto/gen/objects.ts'
import { OWNER_LABEL, ownerOf } from '../base/stack-labels.ts'
import { findAdminField } from '../service-spec/index.ts'
import { judgeHostGateway } from './containment.ts'
import { findPrefix, judgeLabels, judgeName } from './names.ts'
import { withinStack } from './stack-grants.ts'
import { grantsOf, mayDeploy, mayUse, nameOf, refusal, stackOwning, type Deployer } from './users.ts'

const CONTAINER = 'TaskTemplate.ContainerSpec'
const MOUNTS = `${CONTAINER}.Mounts`
const NETWORKS = 'TaskTemplate.Networks'

export const containerIn = (task: TaskSpec | undefined): ContainerSpec | undefined =>
  task?.runtime?.$case === 'container' ? task.runtime.value : undefined

export function imagesIn(task: TaskSpec | undefined): readonly string[] {
  const container = containerIn(task)
  const mounted = container?.mounts.filter(({ type }) => type === MountType.IMAGE) ?? []
  return container === undefined ? [] : [container.image, ...mounted.map(({ source }) => source)]
}

/**
 * Allows `exec` and `cp` in a task that can reach no more than one that the user could deploy itself.
 * @throws permission-denied `not-granted`
 */
export function judgeShell(
  deployer: Deployer,
  { spec, serviceAnnotations }: Pick<Task, 'spec' | 'serviceAnnotations'>,
): void {
  if (spec === undefined || !mayDeploy(deployer.user, ownerOf(serviceAnnotations?.labels)))
    throw refusal(deployer.user, '', 'enter this task')
  judgeFields(deployer, { ...ServiceSpec.create(), task: spec })
  judgeHostGateway(deployer, { annotations: serviceAnnotations, task: spec })
  judgeTaskSpec(withinStack(deployer, ownerOf(serviceAnnotations?.labels)), spec, serviceAnnotations)
}

export function judgeFields({ user }: Deployer, spec: ServiceSpec): void {
  const field = findAdminField(spec)
  if (field !== undefined) throw refusal(user, field, 'run a service with this setting')
}

export function judgeTaskSpec(deployer: Deployer, task: TaskSpec, service: Annotations | undefined): void {
  const { user, facts } = deployer
  const container = containerIn(task)
  if (container === undefined) throw refusal(user, CONTAINER, 'run a task without a container')
  judgeLabels(deployer, ownerOf(service?.labels), `${CONTAINER}.Labels`, container.labels)
  for (const mount of container.mounts) {
    if (mount.type === MountType.VOLUME) judgeVolumeMount(deployer, mount, service?.name ?? '')
    else if (mount.type !== MountType.TMPFS && mount.type !== MountType.IMAGE) judgeHostMount(deployer, mount)
  }
  judgeDeviceVolumes(deployer, service?.name ?? '', task)
  judgeRunningVolumes(deployer, service?.name ?? '', container)
  judgeFiles(deployer, container)
  for (const { target } of task.networks) requireNetwork(deployer, facts.get('network', target), target)
  // Such a task joins the node's default bridge, where it reaches the containers of everybody.
  if (task.networks.length === 0 && !grantsOf(user, 'Networks').includes('bridge'))
    throw refusal(user, NETWORKS, 'run a service without a network', { advice: 'add a network of its stack' })
}

/** An object that does not exist gets the same answer as one of another stack. */
export function judgeFiles({ user, facts }: Deployer, { secrets, configs }: ContainerSpec): void {
  const lists = [['secret', 'Secrets', secrets] as const, ['config', 'Configs', configs] as const]
  for (const [kind, grant, references] of lists) {
    for (const { objectId, objectName } of references) {
      if (!mayUse(user, grant, facts.get(kind, objectId) ?? {}))
        throw refusal(user, `${CONTAINER}.${grant}`, `use the ${kind} ${objectName}`, [grant, objectName])
    }
  }
}

export function requireNetwork({ user }: Deployer, network: Network | undefined, reference: string): Network {
  const name = network === undefined ? reference : nameOf(network)
  // An admin may have put a network into the stack that leads to the LAN, such as one of the driver macvlan.
  const isPlain = (network?.spec?.driver?.name || 'overlay') === 'overlay' && !network?.spec?.configFrom
  if (
    network !== undefined &&
    (isPlain ? mayUse(user, 'Networks', network) : grantsOf(user, 'Networks').includes(name))
  )
    return network
  throw refusal(user, NETWORKS, `join the network ${name}`, ['Networks', name])
}

/**
 * On a network that others use, a service may get only names of its stack. Otherwise it could pass for their `db`. It may
 * keep the aliases that it has there, such as a migrated `container_name`.
 */
export function judgeNamesOnNetworks(
  deployer: Deployer,
  stack: string,
  { task, before }: { readonly task: TaskSpec; readonly before: TaskSpec | undefined },
  serviceName: string,
): void {
  const { user, facts } = deployer
  const others = [...facts.list('service')].filter((service) => !mayDeploy(user, stackOwning(service)))
  const hostname = containerIn(task)?.hostname ?? ''
  const shortName = serviceName.slice(stack.length + 1)
  for (const { target, aliases } of task.networks) {
    const isOwn = mayDeploy(user, stackOwning(facts.get('network', target) ?? {}))
    if (isOwn && !others.some(({ spec }) => spec?.task?.networks.some((each) => each.target === target))) continue
    // The stack needs its short names on its own network. Guests find those of their own stack first.
    const isFree = (name: string): boolean =>
      isOwn && name === shortName && !others.some((other) => nameOf(other).toLowerCase() === name.toLowerCase())
    const kept = new Set(before?.networks.find((each) => each.target === target)?.aliases)
    for (const alias of aliases)
      if (!isFree(alias) && !kept.has(alias)) judgeName(deployer, stack, `${NETWORKS}[].Aliases`, alias)
    const field = `${CONTAINER}.Hostname`
    if (hostname !== '' && !isFree(hostname))
      judgeName(deployer, stack, field, toPattern(deployer, field, hostname, serviceName))
  }
}

/** These placeholders become ids or numbers, which the user cannot choose and which contain no `_`. */
const HARMLESS_PLACEHOLDER = /\{\{\s*\.(Task\.(Slot|ID)|Node\.ID|Service\.ID)\s*\}\}/g

export const withServiceName = (template: string, serviceName: string): string =>
  template.replaceAll(/\{\{\s*\.Service\.Name\s*\}\}/g, () => serviceName)

/** Returns a name with `*` for the parts that differ between tasks. */
function toPattern({ user }: Deployer, field: string, template: string, serviceName: string): string {
  const named = withServiceName(template, serviceName)
  // After a placeholder, a `_` could complete the prefix of another stack, such as `shop_1_`.
  const pattern = named.replaceAll(HARMLESS_PLACEHOLDER, '*')
  if (!named.includes('*') && /^[\w.-]+(\*[a-zA-Z\d*.-]*)?$/.test(pattern)) return pattern
  const advice = 'use .Service.Name, and then .Task.Slot, .Task.ID or .Node.ID with no "_" after them'
  throw refusal(user, field, `use the name ${template}`, { advice })
}

function judgeHostMount({ user }: Deployer, { type, source, readOnly }: Mount): void {
  // Only the directory itself: a path below it may be a link that the user has put there.
  const directories = grantsOf(user, 'HostFolders')
  const isGranted =
    !source.includes(':') && (directories.includes(source) || (readOnly && directories.includes(`${source}:ro`)))
  if (type !== MountType.BIND || !isGranted)
    throw refusal(user, MOUNTS, `mount the host directory ${source}`, ['HostFolders', source + (readOnly ? ':ro' : '')])
}

const VOLUME_LABELS = /^essaim\.(volume\.move|backup)$/
/** By driver. Those of `local` mount anything, and `size` reserves space on several nodes. */
const VOLUME_OPTIONS = new Map([
  ['local', []],
  ['replicated', ['copies', 'every', 'failover', 'wait', 'max-lag']],
])

/**
 * Allows a copy of a volume only if the user could mount the volume itself.
 * @throws permission-denied `not-granted`
 */
export function judgeVolumeSource(deployer: Deployer, { name, labels }: Volume): void {
  const volume = { labels: { [OWNER_LABEL]: ownerOf(labels) } }
  judgeVolumeMount(deployer, Mount.fromPartial({ type: MountType.VOLUME, source: name, volume }), '')
}

/** The node checks the owner again, because the cluster does not know all volumes (see `claims.ts`). */
function judgeVolumeMount(deployer: Deployer, { source, volume }: Mount, serviceName: string): void {
  const { user } = deployer
  const { driverName = '', driverOptions = {}, labels = {} } = volume ?? {}
  const allowed = VOLUME_OPTIONS.get(driverName || 'local')
  if (allowed === undefined || Object.keys(driverOptions).some((option) => !allowed.includes(option)))
    throw refusal(user, `${MOUNTS}[].VolumeOptions.DriverConfig`, 'use this driver or these options for a volume')
  const isGranted = grantsOf(user, 'Volumes').includes(source)
  const pattern = source === '' || isGranted ? undefined : toPattern(deployer, MOUNTS, source, serviceName)
  const stack = pattern === undefined ? ownerOf(labels) : findPrefix(grantsOf(user, 'Stacks'), pattern)
  const refused = refusal(user, MOUNTS, `mount the volume ${source}`, ['Volumes', source])
  if (stack === undefined || (stack !== '' && !mayDeploy(user, stack))) throw refused
  judgeLabels(deployer, stack, `${MOUNTS}[].VolumeOptions.Labels`, labels, VOLUME_LABELS)
  if (pattern === undefined) return
  judgeName(deployer, stack, MOUNTS, pattern)
  if (listVolumes(deployer, pattern).some((stored) => ownerOf(stored.labels) !== stack)) throw refused
  if (!(OWNER_LABEL in labels) && !isKnownVolume(deployer, source, pattern)) throw refused
}

/** Returns whether a mount gets a new volume, or a node has reported one of its name. */
function isKnownVolume(deployer: Deployer, source: string, pattern: string): boolean {
  return source.includes('.Task.ID') || listVolumes(deployer, pattern).some(({ secretHash }) => secretHash !== '')
}

/**
 * Refuses a volume that has a device or a plugin on any node, unless it is granted. A task may reach that node later.
 * @throws permission-denied `not-granted`
 */
export function judgeDeviceVolumes({ user, facts }: Deployer, serviceName: string, task: TaskSpec): void {
  for (const { type, source } of containerIn(task)?.mounts ?? []) {
    if (type !== MountType.VOLUME || grantsOf(user, 'Volumes').includes(source)) continue
    const pattern = withServiceName(source, serviceName).replaceAll(HARMLESS_PLACEHOLDER, '*')
    // Only an admin or a grant can have given the service a volume with another name.
    if (findPrefix(grantsOf(user, 'Stacks'), pattern) === undefined) continue
    for (const { description } of facts.list('node')) {
      if (!description?.deviceVolumes?.values.some((name) => matches(pattern, name))) continue
      const action = `use the volume ${source}, which has a device or a plugin on node ${description.hostname}`
      throw refusal(user, MOUNTS, action, ['Volumes', source])
    }
  }
}

/**
 * Judges the volumes that a task really has. On its node, a name may mean a host directory, although it means a plain
 * volume on all others. The cluster has objects only for plain volumes, and the task has their ids.
 *
 * @throws permission-denied `not-granted`
 */
export function judgeMountedVolumes({ user, facts }: Deployer, task: Task, mounts: readonly Mount[]): void {
  const volumes = task.volumeIds.flatMap((id) => facts.get('volume', id) ?? [])
  for (const { type, source, volume } of mounts) {
    const isCheckedByNode = OWNER_LABEL in (volume?.labels ?? {})
    const isNew = source === '' || source.includes('.Task.ID')
    if (type !== MountType.VOLUME || isCheckedByNode || isNew || grantsOf(user, 'Volumes').includes(source)) continue
    if (!volumes.some((each) => isMountedAs(task, source, each)))
      throw refusal(user, MOUNTS, `use the volume ${source}, which may have a device or a plugin`, ['Volumes', source])
  }
}

function isMountedAs({ slot, serviceId, serviceAnnotations }: Task, source: string, volume: Volume): boolean {
  const { nodeId } = volume.namedFor ?? volume
  const values: Record<string, string> = {
    'Task.Slot': slot === 0 ? nodeId : String(slot),
    'Node.ID': nodeId,
    'Service.ID': serviceId,
  }
  const template = withServiceName(source, serviceAnnotations?.name ?? '')
  return template.replaceAll(HARMLESS_PLACEHOLDER, (_, key: string) => values[key] ?? '') === volume.name
}

/** A change may leave the service's tasks running, and give the user's commands or images to their volumes. */
function judgeRunningVolumes(deployer: Deployer, serviceName: string, { mounts }: ContainerSpec): void {
  const { facts } = deployer
  const sources = new Set(mounts.filter(({ type }) => type === MountType.VOLUME).map(({ source }) => source))
  if (sources.size === 0) return
  const service = [...facts.list('service')].find((each) => nameOf(each) === serviceName)
  for (const task of service ? facts.tasks({ serviceId: service.id }) : []) {
    if (task.desiredState > TaskState.COMPLETE || task.status?.state !== TaskState.RUNNING) continue
    const kept = containerIn(task.spec)?.mounts.filter(({ source }) => sources.has(source))
    judgeMountedVolumes(deployer, task, kept ?? [])
  }
}

function listVolumes({ facts }: Deployer, pattern: string): readonly Volume[] {
  return [...facts.list('volume')].filter(({ name }) => matches(pattern, name))
}

function matches(pattern: string, name: string): boolean {
  const star = pattern.indexOf('*')
  return star === -1 ? name === pattern : name.startsWith(pattern.slice(0, star)) && !name.includes('_', star)
}
