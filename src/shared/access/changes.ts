/** Judges each object that a deployer's call writes. */
import { NetworkSpec, Placement, ReleaseState, type StoredUser } from '../../../proto/gen/objects.ts'
import type { Config, Network, Service, ServiceSpec, StackVariables, Volume } from '../../../proto/gen/objects.ts'
import { stackOfVariables } from '../api-types/git.ts'
import { ownerOf } from '../base/stack-labels.ts'
import { ADDED_CONSTRAINTS_LABEL, ADDED_VOLUMES_LABEL } from '../base/migration-labels.ts'
import { CONFINED_LABEL } from '../http-routes/index.ts'
import { judgeCount, judgeFileSize, judgeLabelSize, judgePayloadSize, judgeResources, judgeSize } from './limits.ts'
import { judgeLogSize, judgeVolumeCount, volumesOf } from './limits.ts'
import { judgeLabels, judgeName } from './names.ts'
import { judgeRoutes } from './routes.ts'
import { withinStack } from './stack-grants.ts'
import { containerIn, imagesIn, judgeDeviceVolumes, judgeFields, judgeNamesOnNetworks, judgeTaskSpec } from './tasks.ts'
import { grantsOf, mayDeploy, nameOf, refusal, stackOwning, type Annotated, type Deployer } from './users.ts'

/** `before` is absent for a creation, and `after` for a removal. */
export interface StoreWrite {
  readonly kind: string
  readonly before: object | undefined
  readonly after: object | undefined
}

/** @throws permission-denied `not-granted` */
export function judgeChange(deployer: Deployer, write: StoreWrite): void {
  // They are written only together with their service, which is judged.
  if (write.kind === 'serviceVersions') return
  if (write.kind === 'stackVariables') judgeVariableChange(deployer, (write.before ?? write.after) as StackVariables)
  else if (write.kind !== 'volume') judgeStackObject(deployer, write)
  else judgeVolume(deployer, write.before as Volume | undefined, write.after as Volume | undefined)
}

/** Only those who may deploy a stack read or change its variables. @throws permission-denied `not-granted` */
export function judgeVariables({ user }: Deployer, id: string): void {
  const stack = stackOfVariables(id)
  if (!mayDeploy(user, stack)) throw refusal(user, '', `use the variables of the stack ${stack}`, ['Stacks', stack])
}

/** Nobody reviews a release from git, and a variable can choose anything in it. */
function judgeVariableChange(deployer: Deployer, { id }: StackVariables): void {
  judgeVariables(deployer, id)
  if (deployer.facts.get('gitSource', id)?.adminRights === true)
    throw refusal(
      deployer.user,
      '',
      `change the variables of ${id}, whose commits have an admin's rights (--git-admin)`,
    )
}

function judgeStackObject(deployer: Deployer, { kind, before, after }: StoreWrite): void {
  const { user } = deployer
  if (kind !== 'service' && kind !== 'network' && kind !== 'secret' && kind !== 'config')
    throw refusal(user, '', `change an object of the kind ${kind}`)
  const object = (before ?? after) as Annotated
  const stack = stackOwning(object)
  if (stack === '') throw refusal(user, '', `change the ${kind} ${nameOf(object)}, which belongs to no stack`)
  if (!mayDeploy(user, stack)) throw refusal(user, 'Labels', `change the stack ${stack}`, ['Stacks', stack])
  if (kind === 'service' && before !== undefined)
    judgeRetention(deployer, before as Service, after as Service | undefined)
  if (after === undefined) return
  if (stackOwning(after) !== stack) throw refusal(user, 'Labels', `take the ${kind} out of the stack ${stack}`)
  if (before === undefined) {
    judgeName(deployer, stack, 'Name', nameOf(after))
    judgeCount(deployer, kind)
    if (kind === 'secret' || kind === 'config') judgePayloadSize(deployer, after as Config)
  }
  if (kind !== 'service') judgeLabelSize(deployer, after)
  if (kind === 'service')
    judgeService(withinStack(deployer, stack), stack, before as Service | undefined, after as Service)
  else judgeLabels(deployer, stack, 'Labels', (after as Annotated).spec?.annotations?.labels ?? {})
  if (kind === 'network') judgeNetwork(deployer, after as Network)
}

/** A deployer can only remove volumes. Its services create them. */
function judgeVolume({ user }: Deployer, before: Volume | undefined, after: Volume | undefined): void {
  // Forgetting the volume of a lost node would let tasks start without their data.
  const isRemoval = after ? isSame(after, { ...before, removing: true }) : before?.secretHash === ''
  if (before === undefined || !isRemoval || !mayDeploy(user, ownerOf(before.labels)))
    throw refusal(user, '', `change the volume ${(before ?? after)?.name ?? ''} in this way`)
}

const NETWORK_OPTIONS = ['encrypted', 'com.docker.network.driver.mtu']

/** Allows a plain overlay with a subnet from the cluster's pool. A chosen one could hide a part of the LAN. */
function judgeNetwork({ user }: Deployer, { spec = NetworkSpec.create() }: Network): void {
  const { annotations: _, internal: _i, attachable: _a, ipv6: _v, driver, ipam, ...others } = spec
  const asked = {
    ...others,
    driver: (driver?.name || 'overlay') !== 'overlay',
    options: Object.keys(driver?.options ?? {}).some((key) => !NETWORK_OPTIONS.includes(key)),
    IPAM:
      (ipam?.driver?.name || 'default') !== 'default' ||
      Object.keys(ipam?.driver?.options ?? {}).length + (ipam?.configs.length ?? 0) > 0,
  }
  const [key] = Object.entries(asked).find(([, value]) => Boolean(value)) ?? []
  if (key === undefined) return
  const field = key.charAt(0).toUpperCase() + key.slice(1)
  throw refusal(user, field, 'create this network', { advice: 'use the driver overlay, without a subnet' })
}

/** The labels of docs/guides that act only on the service itself. */
const SERVICE_LABELS =
  /^essaim\.((scale|schedule|update)(\..*)?|http\.(access-log|confined|shared)|migration\.(constraints|volumes)|(volume|task)\.move|restore-points|database\.upgrades-itself|backup(\.(exclude|max-pause|max-silence|test|dump|dump-volume|restore))?)$/
const KEEP_LABEL = 'essaim.backup.keep'
/** With these, a stolen key could delete the old backups within minutes. A deployer must leave them as they are. */
const RETENTION_LABELS = [KEEP_LABEL, 'essaim.backup.schedule']

/** What these labels list outlasts an admin's deployment. So a deployer may shorten the lists, but not add to them. */
function judgeAdditions({ user }: Deployer, before: Service | undefined, after: Service): void {
  for (const label of [ADDED_CONSTRAINTS_LABEL, ADDED_VOLUMES_LABEL]) {
    const allowed = new Set(before?.spec?.annotations?.labels[label]?.split(','))
    const listed = new Set(after.spec?.annotations?.labels[label]?.split(','))
    if (!listed.isSubsetOf(allowed)) throw refusal(user, 'Labels', `set the label ${label}`, { advice: 'remove it' })
  }
}

function judgeService(deployer: Deployer, stack: string, before: Service | undefined, after: Service): void {
  const { spec } = after
  if (spec?.task === undefined) throw refusal(deployer.user, 'TaskTemplate', 'store a service without tasks')
  judgeSize(deployer, spec)
  judgeResources(deployer, before, after)
  judgeVolumeCount(deployer, before, after)
  if (CONFINED_LABEL in (spec.annotations?.labels ?? {}) || !isScaling(before?.spec, spec))
    judgePlacement(deployer, spec)
  // This leaves the code, the data and the privileges as they are, even if an admin has chosen them.
  if (before !== undefined && isScaling(before.spec, spec)) {
    // The exception is a volume that has got its device after a deployer chose the code.
    if (hasDeployersCode(spec) && replicasOf(after) > replicasOf(before))
      judgeDeviceVolumes(deployer, nameOf(after), spec.task)
    return
  }
  judgeFields(deployer, spec)
  judgeFileSize(deployer, after)
  judgeLogSize(deployer, before?.spec, spec)
  const labels = Object.entries(spec.annotations?.labels ?? {}).filter(([key]) => !RETENTION_LABELS.includes(key))
  judgeLabels(deployer, stack, 'Labels', Object.fromEntries(labels), SERVICE_LABELS)
  judgeAdditions(deployer, before, after)
  const changed = RETENTION_LABELS.find(
    (key) => spec.annotations?.labels[key] !== before?.spec?.annotations?.labels[key],
  )
  if (changed !== undefined) throw refusal(deployer.user, 'Labels', `set, change or remove the label ${changed}`)
  judgeTaskSpec(deployer, spec.task, spec.annotations)
  judgeDump(deployer, spec)
  judgeNamesOnNetworks(deployer, stack, { task: spec.task, before: before?.spec?.task }, nameOf(after))
  judgePorts(deployer, before?.spec, spec)
  judgeAwaitedPorts(deployer, stack, before?.spec, spec)
  judgeRoutes(deployer, stack, before, after)
  const versions = deployer.facts.get('serviceVersions', after.id)?.versions ?? []
  const earlier = [before?.spec, before?.previousSpec, ...versions.map((version) => version.spec)]
  const known = [...deployer.images, ...earlier.flatMap((each) => imagesIn(each?.task))]
  const unproven = imagesIn(spec.task).find((image) => !known.includes(image))
  if (unproven !== undefined) throw refusal(deployer.user, 'TaskTemplate.ContainerSpec.Image', `use ${unproven}`)
}

const replicasOf = ({ spec }: Service): number =>
  spec?.mode?.mode?.$case === 'replicated' ? spec.mode.mode.value.replicas : 0

const hasDeployersCode = ({ annotations, authors }: ServiceSpec): boolean =>
  CONFINED_LABEL in (annotations?.labels ?? {}) || (authors?.image.length ?? 0) > 0

/** The leader adds this to the services of a user with `workersOnly`. */
const OFF_MANAGERS = 'node.role != manager'

/** Returns true if the user must stay off the managers, and the spec does not. */
export function lacksConstraint(user: StoredUser, spec: ServiceSpec): boolean {
  return user.spec?.workersOnly === true && spec.task?.placement?.constraints.includes(OFF_MANAGERS) !== true
}

/** Returns the same object unless a deployer has written the spec, and it lacks the constraint that this user needs. */
export function keepOffManagers(user: StoredUser, spec: ServiceSpec): ServiceSpec {
  return CONFINED_LABEL in (spec.annotations?.labels ?? {}) ? withConstraintOf(user, spec) : spec
}

/** Returns the spec with the constraint that this user needs, if any. */
export function withConstraintOf(user: StoredUser, spec: ServiceSpec): ServiceSpec {
  const { task } = spec
  if (task === undefined || !lacksConstraint(user, spec)) return spec
  const { placement = Placement.create() } = task
  return {
    ...spec,
    task: { ...task, placement: { ...placement, constraints: [...placement.constraints, OFF_MANAGERS] } },
  }
}

function judgePlacement(deployer: Deployer, spec: ServiceSpec): void {
  if (!lacksConstraint(deployer.user, spec)) return
  const advice = 'deploy this version again instead of returning to it'
  throw refusal(deployer.user, 'TaskTemplate.Placement', 'run tasks on managers', { advice })
}

/** An admin's rule keeps the old backups of a volume only while this service mounts it. */
function judgeRetention({ user }: Deployer, before: Service, after: Service | undefined): void {
  if (before.spec?.annotations?.labels[KEEP_LABEL] === undefined) return
  // With these values, a slot gives up its volume when it moves.
  const policyOf = (service: Service | undefined): string =>
    service?.spec?.annotations?.labels['essaim.volume.move'] ?? ''
  const kept =
    ['empty', 'cache'].includes(policyOf(after)) && policyOf(after) !== policyOf(before) ? [] : volumesOf(after)
  const [lost] = new Set(volumesOf(before)).difference(new Set(kept))
  if (lost === undefined) return
  const advice = `the label ${KEEP_LABEL} of ${nameOf(before)} keeps its old backups, so only an admin may`
  throw refusal(user, '', `stop using the volume ${lost}`, { advice })
}

/** A dump takes the place of a volume's backup, so it could leave the owner of a shared volume without one. */
function judgeDump({ user }: Deployer, { annotations, task }: ServiceSpec): void {
  if (annotations?.labels['essaim.backup.dump'] === undefined) return
  const shared = containerIn(task)?.mounts.find(({ source }) => grantsOf(user, 'Volumes').includes(source))
  if (shared !== undefined)
    throw refusal(user, 'Labels', `name a dump command for a service with the shared volume ${shared.source}`)
}

/** Returns whether the specs differ only in the number of replicas, or in the registry's login. */
export function isScaling(before: ServiceSpec | undefined, after: ServiceSpec): boolean {
  const rest = ({ mode: _, authors: _authors, task, ...spec }: ServiceSpec): object => ({
    ...spec,
    task: { ...task, runtime: { ...containerIn(task), registryAuth: '' } },
  })
  const isReplicated = [before, after].every((spec) => spec?.mode?.mode?.$case === 'replicated')
  return before !== undefined && isReplicated && isSame(rest(before), rest(after))
}

const isSame = (a: object, b: object): boolean => JSON.stringify(a, sortKeys) === JSON.stringify(b, sortKeys)

const sortKeys = (_key: string, value: unknown): unknown =>
  typeof value === 'object' && value !== null && !Array.isArray(value)
    ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
    : value

/** The defaults for HTTP, HTTPS, users, managers, nodes, overlays, encrypted overlays and Raft. */
const CLUSTER_PORTS = [80, 443, 2376, 2377, 2378, 4789, 4790, 7946]

/** A range leaves out the cluster's ports. With them, a deployer could keep a node from becoming a manager, for example. */
export function judgePorts(
  { user, facts }: Deployer,
  before: ServiceSpec | undefined,
  { endpoint }: ServiceSpec,
): void {
  const grants = grantsOf(user, 'Ports')
  const ranges = grants.map((range) => range.split('-').map(Number))
  const { api, http, dataPathPort = 0 } = facts.cluster() ?? {}
  const chosen = [api?.port, http?.httpPort, http?.httpsPort, dataPathPort, dataPathPort && dataPathPort + 1]
  const published = new Set(before?.endpoint?.ports.map(({ publishedPort }) => publishedPort))
  const reserved = [...CLUSTER_PORTS, ...chosen].filter((port = 0) => !published.has(port))
  for (const { publishedPort: port } of endpoint?.ports ?? []) {
    const isInRange = ranges.some(([first = 0, last = first]) => port >= first && port <= last)
    if (reserved.includes(port) ? grants.includes(String(port)) : isInRange) continue
    if (port !== 0) throw refusal(user, 'EndpointSpec.Ports', `publish the port ${port}`, ['Ports', String(port)])
    throw refusal(user, 'EndpointSpec.Ports', 'publish a random port', { advice: 'name a port that it was granted' })
  }
}

/** An admin's release may have taken a port from this user, and still be building. */
function judgeAwaitedPorts(
  { user, facts }: Deployer,
  stack: string,
  before: ServiceSpec | undefined,
  after: ServiceSpec,
): void {
  const portsOf = (spec: ServiceSpec | undefined) =>
    spec?.endpoint?.ports.map(({ publishedPort }) => publishedPort) ?? []
  const added = new Set(portsOf(after)).difference(new Set(portsOf(before)))
  for (const release of added.size === 0 ? [] : facts.list('release')) {
    if (release.state !== ReleaseState.RUNNING || release.deployerId !== '' || release.stack === stack) continue
    const { services = [] } = facts.get('releaseContent', release.id) ?? {}
    const port = services.flatMap(({ spec }) => portsOf(spec)).find((each) => added.has(each))
    if (port !== undefined)
      throw refusal(user, 'EndpointSpec.Ports', `publish the port ${port}`, {
        advice: 'another stack is about to use it',
      })
  }
}
