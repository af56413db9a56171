/**
 * Decides which volumes and host folders are copied. Pure. One name can hold other data on each node, so the tasks
 * decide: a task's data is what its own node has. Nothing that the new cluster has is overwritten.
 */
import type { ContainerSummary, Mount } from '../../../shared/api-types/containers.ts'
import type { SwarmVolume, Volume } from '../../../shared/api-types/volumes.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import { belongsTo, containerOf, mountsOf, sourceKey, targetKey, withConstraints, withContainer } from '../model.ts'
import type { DataItem, NamedMachine, NewService, OldService, OldTask, MigrationPlan } from '../model.ts'
import type { Planning } from './input.ts'

/** What each machine has for itself. Monitoring agents mount it. */
const SYSTEM_PATH =
  /^\/((proc|sys|dev|run|var\/run|var\/lib\/docker(?!\/volumes\/.)|lib|lib64|bin|sbin|boot|usr\/(s?bin|lib|share\/zoneinfo))(\/.*)?|etc|usr|var|var\/(log|lib)|tmp|etc\/(localtime|timezone|hosts|hostname|passwd|group|machine-id|os-release|resolv\.conf|ssl\/certs))?\/?$/
const DOCKER_SOCKET = /^(\/var)?\/run\/docker\.sock$/
const ESSAIM_SOCKET = '/run/essaim.sock'

interface Context extends Planning {
  readonly nodes: MigrationPlan['nodes']
}

/** Where one task finds one mount. */
interface Use {
  readonly item: DataItem
  readonly isCopied: boolean
  /** Whether the scheduler could start the task on a node without this data. */
  readonly needsPin: boolean
}

export function planData(planning: Planning, moving: readonly OldService[], nodes: MigrationPlan['nodes']) {
  const context = { ...planning, nodes }
  const planned = moving.map((service) => planService(context, service))
  const copies = planned.flatMap(({ uses }) => uses.filter(({ isCopied }) => isCopied).map(({ item }) => item))
  const data = [...Map.groupBy(copies, targetKey).values()].flatMap((same) => merge(context, same))
  const isOnSeveral = ({ item }: Use): boolean =>
    data.some(({ target, to }) => target === item.target && to !== item.to)
  const services = planned.map(({ service, spec, uses }): NewService => {
    const holders = [...new Set(uses.map(({ item }) => item.to))]
    const isGlobal = Boolean(spec.Mode?.Global)
    const tasks = service.tasks.length
    // On each further node, a global service would start with an empty volume, and get its share of the requests.
    const mayStray = isGlobal
      ? planning.destination.nodes.length > holders.length
      : tasks > holders.length || uses.some(isOnSeveral)
    const isPinned = uses.some(({ needsPin }) => needsPin) || (uses.length > 0 && mayStray)
    const pinned = isPinned ? withConstraints(spec, pinTo(context, service.name, holders)) : spec
    return { spec: { ...pinned, Name: service.name }, running: service.original.running, nodes: holders }
  })
  for (const item of data) checkOverlap(context, item, data)
  const isInside = ({ target, from }: DataItem): boolean =>
    data.some((outer) => outer.kind === 'folder' && outer.from === from && target.startsWith(`${outer.target}/`))
  return { services, data: data.filter((item) => !isInside(item)) }
}

/** Whether `path` is `folder`, or lies in it. */
const isIn = (path: string, folder: string): boolean => `${path}/`.startsWith(`${folder}/`)

/** Whether a task that mounts `path` reaches files of the folder. Agents that mount the system do not count. */
const reaches = (path: string, folder: string): boolean =>
  isIn(path, folder) || (path.startsWith('/') && !SYSTEM_PATH.test(path) && isIn(folder, path.replace(/\/+$/, '')))

function checkOverlap(context: Context, item: DataItem, data: readonly DataItem[]): void {
  const others = data.filter((other) => other !== item && other.kind === item.kind)
  // The copy of the outer folder would delete the inner one.
  const outer = others.find(({ from, to, target }) => from !== item.from && to === item.to && isIn(item.target, target))
  if (outer !== undefined)
    context.refuse(
      `${describe(context, item)} would go into ${describe(context, outer)}; add a node, or choose with --node OLD=NEW`,
    )
  if (item.kind === 'volume' && others.some((other) => sourceKey(other) === sourceKey(item)))
    context.refuse(`services share ${describe(context, item)}, and would each get their own; give it one name in all`)
}

function pinTo({ destination, note }: Context, name: string, holders: readonly string[]): readonly string[] {
  const [inside, outside] = [true, false].map((wanted) =>
    destination.nodes.filter(({ id }) => holders.includes(id) === wanted),
  )
  if (holders.length > 1 && outside?.length === 0) return []
  const names = (nodes: readonly NamedMachine[] = []): readonly string[] => nodes.map(({ hostname }) => hostname)
  note(`${name} gets a constraint that keeps it with its data, on ${names(inside).join(' and ')}`)
  // By id, because the constraints that name Docker's hosts are rewritten later.
  return holders.length === 1 ? [`node.id == ${holders.join()}`] : (outside ?? []).map(({ id }) => `node.id != ${id}`)
}

function merge(context: Context, same: readonly DataItem[]): readonly DataItem[] {
  const [first] = same
  if (first === undefined) return []
  const other = same.find((each) => sourceKey(each) !== sourceKey(first))
  if (other !== undefined)
    context.refuse(
      `${describe(context, first)} and ${describe(context, other)} would both go to ${context.nodes.get(first.from)?.hostname}; add a node, or choose with --node OLD=NEW`,
    )
  return [{ ...first, isPrivileged: same.some(({ isPrivileged }) => isPrivileged) }]
}

const describe = ({ survey }: Context, { kind, source, from }: DataItem): string =>
  `the ${kind} ${source} on ${survey.nodes.find(({ id }) => id === from)?.hostname}`

function planService(context: Context, service: OldService) {
  const tasks = service.tasks.length > 0 ? service.tasks : guessTasks(context, service)
  const anonymous = listAnonymous(context, service)
  const written = mountsOf(service.spec).filter(({ Target }) => !anonymous.some(({ mount }) => mount.Target === Target))
  const planned = [...written.map((mount) => ({ mount, source: undefined })), ...anonymous].map(({ mount, source }) => {
    const found = tasks.map((task, at) => planMount(context, { service, task, slot: at + 1, mount, source }))
    return { mount: found[0]?.mount ?? mount, uses: found.flatMap(({ use }) => use ?? []) }
  })
  const Mounts = planned.map(({ mount }) => mount)
  return { service, spec: withContainer(service.spec, { Mounts }), uses: planned.flatMap(({ uses }) => uses) }
}

/** A service without tasks has its data on the only node that has its volumes. */
function guessTasks({ survey, refuse }: Context, { name, spec }: OldService): readonly OldTask[] {
  const names = mountsOf(spec).flatMap(({ Type, Source }) => (Type === 'volume' && Source) || [])
  const mayHave = ({ found }: (typeof survey.nodes)[number]): boolean =>
    found?.volumes.some(({ Name }) => names.includes(Name)) ?? true
  const holders = survey.nodes.filter(mayHave)
  const hasOthers = mountsOf(spec).some(({ Type, Source = '' }) =>
    Type === 'bind' ? !SYSTEM_PATH.test(Source) : Source.includes('{{'),
  )
  const [only] = names.length > 0 && !hasOthers ? holders : survey.nodes
  const isUnclear = hasOthers ? survey.nodes.length > 1 : names.length > 0 && holders.length > 1
  if (isUnclear || (names.length > 0 && only !== undefined && only.found === undefined))
    refuse(`${name} has no task that shows which node has its data; scale it up, or remove the service`)
  return only === undefined ? [] : [{ node: only.id, slot: 1, isRunning: false, container: undefined }]
}

/** Returns the volumes without a name that are worth keeping, each as a mount of a named one. */
function listAnonymous({ measurements, note }: Context, { name, spec, tasks, original }: OldService) {
  const named = mountsOf(spec).flatMap(({ Source, Target }) => (Source ? [Target?.replace(/\/+$/, '')] : []))
  const node = tasks[0]?.node ?? ''
  const container = tasks[0]?.container
  return (container?.Mounts ?? []).flatMap(({ Type, Name: source = '', Destination: Target, RW }) => {
    if (Type !== 'volume' || named.includes(Target)) return []
    // Compose hands such a volume on to the next container. Swarm gives each task an empty one.
    if (original.kind === 'swarm' && measurements?.get(sourceKey({ source, from: node }))?.isEmpty === true) return []
    if (tasks.length > 1) {
      note(`${name} has a volume without a name at ${Target}, which starts empty in each of its tasks`)
      return []
    }
    const Source = `${name}${Target.replaceAll(/[^\w.-]+/g, '-')}`
    const risk = original.kind === 'swarm' ? '. If the task starts again in Docker, it gets an empty one' : ''
    note(
      `${name} has a volume without a name at ${Target}, which becomes ${Source}; add that to your Compose file${risk}`,
    )
    const stack = spec.Labels?.[STACK_LABEL]
    const VolumeOptions = { Labels: stack === undefined ? {} : { [STACK_LABEL]: stack } }
    return [{ mount: { Type, Source, Target, ReadOnly: !RW, VolumeOptions } satisfies Mount, source }]
  })
}

interface TaskMount {
  readonly service: OldService
  readonly task: OldTask
  /** The slot of the new task. They start at 1, and have no gaps. */
  readonly slot: number
  readonly mount: Mount
  /** The volume's old name, if the mount has another. */
  readonly source: string | undefined
}

interface PlannedMount {
  readonly mount: Mount
  readonly use?: Use | undefined
}

function planMount(context: Context, place: TaskMount): PlannedMount {
  const { service, task, slot, mount } = place
  const old = context.survey.nodes.find(({ id }) => id === task.node)
  const node = context.nodes.get(task.node)
  const { Type, Source: written = '' } = mount
  if (old?.found === undefined || node === undefined || written === '' || (Type !== 'bind' && Type !== 'volume'))
    return { mount }
  const source = place.source ?? expand(written, service, old, task.slot)
  const target = expand(written, service, node, slot)
  if (target.includes('{{')) {
    context.refuse(
      `${service.name}: the template in ${written} has another value in the new cluster; write a fixed name`,
    )
    return { mount }
  }
  const { Privileged, CapabilityAdd } = containerOf(service.spec)
  const isPrivileged = Privileged === true || /SYS_ADMIN|\bALL/.test(CapabilityAdd?.join() ?? '')
  const labels = mount.VolumeOptions?.Labels ?? {}
  const item = {
    kind: 'volume',
    source,
    target,
    from: old.id,
    to: node.id,
    labels,
    isFile: false,
    isPrivileged,
  } as const
  if (Type === 'bind') {
    if (!DOCKER_SOCKET.test(source)) return { mount, use: planFolder(context, item) }
    context.note(
      `${service.name} gets ${ESSAIM_SOCKET} instead of Docker's socket; write that path in your Compose file`,
    )
    return { mount: { ...mount, Source: ESSAIM_SOCKET } }
  }
  const volume = old.found.volumes.find(({ Name }) => Name === source)
  return volume === undefined ? { mount } : planVolumeMount(context, mount, item, volume)
}

function planVolumeMount(
  context: Context,
  mount: Mount,
  item: DataItem,
  { Name: source, Driver, Options }: Volume,
): PlannedMount {
  if (Driver === 'local' && Object.keys(Options ?? {}).length === 0)
    return { mount, use: planVolume(context, item, (mount.Source ?? '').includes('.Node.')) }
  // A node creates the volume as the mount says. In Docker, somebody may have created it by hand.
  const configured = { ...mount, VolumeOptions: { ...mount.VolumeOptions, DriverConfig: { Name: Driver, Options } } }
  const { o: options = '', device = '' } = Options ?? {}
  // The options count only for a volume that does not exist yet.
  const rival = context.destination.volumes.find(
    (each) => each.Name === item.target && (each.Driver !== Driver || (each.Options['device'] ?? '') !== device),
  )
  if (rival !== undefined && !context.kept.includes(item.target)) context.refuse(describeExisting(rival))
  if (Driver === 'local' && /(^|,)r?bind(,|$)/.test(options))
    return { mount: configured, use: planFolder(context, { ...item, source: device, target: device }) }
  const isShared = Driver === 'local' && !device.startsWith('/dev/')
  if (isShared || context.kept.includes(source))
    context.note(`the volume ${source} is not copied: the new nodes mount it too`)
  else
    context.refuse(
      `the volume ${source} belongs to ${device || `the plugin ${Driver}`}; when the new nodes reach its data, add --keep ${source}`,
    )
  return { mount: configured }
}

/** Expands the placeholders whose values are known before the task exists. */
function expand(text: string, { name }: OldService, node: NamedMachine, slot: number): string {
  const values: Readonly<Record<string, string>> = {
    'Service.Name': name,
    'Node.ID': node.id,
    'Node.Hostname': node.hostname,
    'Task.Slot': String(slot),
  }
  return text.replaceAll(/\{\{ *\.([\w.]+) *\}\}/g, (whole, key: string) => values[key] ?? whole)
}

const describeExisting = ({ Name, Node }: SwarmVolume): string =>
  `the new cluster has a volume ${Name} already; remove it with "essaim volume rm ${Name}@${Node}", or use it instead of Docker's with --keep ${Name}`

const describeLeftover = ({ kind, target }: DataItem): string =>
  `the ${kind} ${target} of an earlier run is overwritten, with whatever was written to it in the new cluster`

function planVolume(context: Context, item: DataItem, needsPin: boolean): Use | undefined {
  const { destination, owned, kept, note, refuse } = context
  const present = destination.volumes.filter(({ Name }) => Name === item.target)
  if (present.length > 0 && kept.includes(item.target)) {
    note(`the volume ${item.target} is not copied: the one in the new cluster is used`)
    return undefined
  }
  // The scheduler could also choose a copy that an earlier run has left on another node.
  const isPlanned = (to: string): boolean =>
    to === item.to || context.leaving.some(({ tasks }) => tasks.some(({ node }) => context.nodes.get(node)?.id === to))
  const isUsed = destination.services.some(({ Spec }) => mountsOf(Spec).some(({ Source }) => Source === item.target))
  for (const volume of present)
    if (isUsed || !owned.includes(targetKey({ target: item.target, to: volume.NodeID })) || !isPlanned(volume.NodeID))
      refuse(describeExisting(volume))
    else note(describeLeftover(item))
  checkOtherWriters(context, item)
  return { item, isCopied: true, needsPin: needsPin || present.some(({ NodeID }) => NodeID !== item.to) }
}

function planFolder(context: Context, volume: DataItem): Use | undefined {
  const { measurements, owned, kept, copiesFolders, destination, note, refuse } = context
  const clean = (path: string): string => path.replace(/(?<=.)\/+$/, '')
  const paths = { kind: 'folder', source: clean(volume.source), target: clean(volume.target) } as const
  if (SYSTEM_PATH.test(paths.source) || kept.map(clean).includes(paths.source)) {
    note(`${paths.source} is not copied: tasks get what their new node has there`)
    return kept.map(clean).includes(paths.source)
      ? { item: { ...volume, ...paths }, isCopied: false, needsPin: true }
      : undefined
  }
  const measured = measurements?.get(sourceKey({ ...volume, ...paths }))
  const item = { ...volume, ...paths, isFile: measured?.isFile ?? false }
  const name = describe(context, item)
  const keep = `use what its new node has with --keep ${item.source}`
  if (measured?.onTarget === 'same') {
    note(`${name} is not copied: the new tasks use it where it is`)
    return { item, isCopied: false, needsPin: true }
  }
  const isUsed = destination.services.some(({ Spec }) =>
    mountsOf(Spec).some(({ Source = '' }) => reaches(Source, item.target)),
  )
  if (measured?.onTarget === 'files' && (isUsed || !owned.includes(targetKey(item))))
    refuse(
      `${name} exists on ${context.nodes.get(item.from)?.hostname} too; ${keep}, as you must if both mount it from a file server, or else rename it there`,
    )
  else if (measured !== undefined && !copiesFolders) refuse(`${name} is copied only with --host-folders; or ${keep}`)
  else if (measured?.onTarget === 'files') note(describeLeftover(item))
  checkOtherWriters(context, item)
  return { item, isCopied: true, needsPin: true }
}

function checkOtherWriters(context: Context, item: DataItem): void {
  const { survey, leaving, refuse } = context
  for (const container of survey.nodes.find(({ id }) => id === item.from)?.found?.running ?? []) {
    if (!writesTo(container, item) || leaving.some(({ original }) => belongsTo(original, container))) continue
    const stack = survey.services.find(({ original }) => belongsTo(original, container))?.stack
    const advice = stack === undefined ? 'stop it' : `name ${stack} too, so that they move together`
    refuse(`the container ${container.Names[0]?.slice(1)} writes to ${describe(context, item)} too; ${advice}`)
  }
}

export function writesTo({ Mounts }: ContainerSummary, { kind, source }: DataItem): boolean {
  return Mounts.some(({ Name, Source, RW }) => RW && (kind === 'volume' ? Name === source : reaches(Source, source)))
}
