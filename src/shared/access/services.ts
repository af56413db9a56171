/** Checks that a service fits the grants and limits of its stack. Each `deployer` here is the stack's account. */
import { MountType, ReleaseState, TaskState } from '../../../proto/gen/objects.ts'
import type { EndpointSpec, Service, ServiceSpec } from '../../../proto/gen/objects.ts'
import { ADDED_CONSTRAINTS_LABEL, ADDED_VOLUMES_LABEL } from '../api-types/migration-labels.ts'
import { CONFINED_LABEL } from '../base/stack-labels.ts'
import { isPlaceholder } from '../releases/built-images.ts'
import { checkFileSize, checkLogSize, checkResourceLimits, checkSpecSize } from './limits.ts'
import { checkVolumeCount, volumesOf } from './limits.ts'
import { authorizeLabels } from './names.ts'
import { coversPort, isGrantedVolume, parsePortGrant, toPortGrant } from './narrow-grants.ts'
import { formatOptions, refusal, reportMissing } from './refusals.ts'
import { authorizeRoutes } from './routes.ts'
import { hasSameTasks, isScaling, lacksConstraint } from './specs.ts'
import { authorizeDeviceVolumes, authorizeFields, authorizeNamesOnNetworks, authorizeTaskSpec } from './tasks.ts'
import { requireCheckedMounts } from './tasks.ts'
import { grantsOf, stackOwning, type Deployer, type MissingGrant } from './users.ts'
import { nameOf, containerIn, imagesIn } from '../service-spec/lookups.ts'

/** The reserved labels that a deployer may set, because they affect only the service itself. See docs/guides. */
const SERVICE_LABELS =
  /^essaim\.((scale|schedule|update)(\..*)?|http\.(access-log|confined|shared)|migration\.(constraints|volumes)|volume\.(move|data|scratch|host-directories)|task\.move|restore-points|public-ports|database\.upgrades-itself|backup(\.(exclude|max-pause|max-silence|test|dump|dump-volume|restore))?)$/
const KEEP_LABEL = 'essaim.backup.keep'
/** A deployer may not change these labels. Otherwise a stolen key could delete the old backups within minutes. */
const RETENTION_LABELS = [KEEP_LABEL, 'essaim.backup.schedule']

/**
 * Returns whether a write gives the service no new code, data or privileges, so that it need not fit the grants
 * unless it starts tasks.
 */
export const keepsTasks = ({ isAdmin }: Deployer, before: ServiceSpec | undefined, after: ServiceSpec): boolean =>
  isAdmin === true ? hasSameTasks(before, after) : isScaling(before, after)

/** Returns whether a write starts tasks without changing them: it adds replicas, is forced, or runs a job again. */
export function startsSameTasks(before: Service | undefined, after: Service): boolean {
  if (before === undefined || after.spec === undefined || !hasSameTasks(before.spec, after.spec)) return false
  const isForced = before.spec?.task?.forceUpdate !== after.spec.task?.forceUpdate
  const runsAgain = before.jobStatus?.iteration !== after.jobStatus?.iteration
  return isForced || runsAgain || replicasOf(after) > replicasOf(before)
}

/**
 * Authorises the creation or update of a service. One error names all the grants that it lacks.
 * @throws permission-denied `not-granted`
 */
export function authorizeService(deployer: Deployer, before: Service | undefined, after: Service): void {
  const { spec } = after
  if (spec?.task === undefined) throw refusal(deployer.user, 'TaskTemplate', 'store a service without tasks')
  checkSpecSize(deployer, spec)
  const isKept = before !== undefined && keepsTasks(deployer, before.spec, spec)
  const grows = replicasOf(after) > replicasOf(before)
  if (isKept && !grows && deployer.isAdmin === true) return
  checkResourceLimits(deployer, before, after)
  checkVolumeCount(deployer, before, after)
  const isConfined = CONFINED_LABEL in (spec.annotations?.labels ?? {})
  if (isConfined || !isKept) authorizePlacement(deployer, spec)
  if (isKept) {
    // One risk remains: a volume may have been given a device after a deployer chose the code.
    if (grows && (isConfined || Boolean(spec.authors?.image.length)))
      authorizeDeviceVolumes(deployer, nameOf(after), spec.task)
    return
  }
  const missing: MissingGrant[] = []
  authorizeSpec({ ...deployer, missing }, before, after)
  if (missing[0]) throw refusal(deployer.user, missing[0].field, missing[0].action, { option: formatOptions(missing) })
  authorizeAwaitedPorts(deployer, stackOwning(after), before?.spec, spec)
  authorizeImages(deployer, before, after)
}

/**
 * Authorises everything that a service can reach or take, except its images.
 * @throws permission-denied `not-granted`
 */
export function authorizeSpec(deployer: Deployer, before: Service | undefined, after: Service): void {
  const { spec } = after
  if (spec?.task === undefined) return
  const stack = stackOwning(after)
  authorizeFields(deployer, spec)
  checkFileSize(deployer, after)
  checkLogSize(deployer, before?.spec, spec)
  const labels = Object.entries(spec.annotations?.labels ?? {}).filter(([key]) => !RETENTION_LABELS.includes(key))
  authorizeLabels(deployer, stack, 'Labels', Object.fromEntries(labels), SERVICE_LABELS)
  authorizeTaskSpec(deployer, spec.task, spec.annotations)
  authorizeDump(deployer, after.id, spec)
  authorizeNamesOnNetworks(deployer, stack, { task: spec.task, before: before?.spec?.task }, nameOf(after))
  authorizePorts(deployer, before?.spec?.endpoint, spec.endpoint)
  authorizeRoutes(deployer, stack, before, after)
}

/** Accepts the images that essaimd has verified or the release builds, and those that the service has had. */
function authorizeImages(deployer: Deployer, before: Service | undefined, after: Service): void {
  const { user, facts, images, isAdmin } = deployer
  const pinned = isAdmin === true ? listPinnedImages(after) : []
  const versions = facts.get('serviceVersions', after.id)?.versions ?? []
  const earlier = [before?.spec, before?.previousSpec, ...versions.map((version) => version.spec)]
  const known = [...images, ...pinned, ...earlier.flatMap((each) => imagesIn(each?.task))]
  const unproven = imagesIn(after.spec?.task).find((image) => !known.includes(image))
  if (unproven !== undefined)
    throw refusal(user, 'TaskTemplate.ContainerSpec.Image', `use ${unproven}`, {
      advice: 'name an image that it may read',
    })
}

/**
 * Lists the images of an admin's request that essaimd has verified. Unlike a deployer's call, it carries no such list:
 * essaimd verifies these two fields as the stack's account, and sends no request if that fails. An image in any other
 * field, such as a seed, is unverified.
 */
function listPinnedImages({ spec }: Service): readonly string[] {
  const { image = '', mounts = [] } = containerIn(spec?.task) ?? {}
  const mounted = mounts.filter(({ type }) => type === MountType.IMAGE).map(({ source }) => source)
  return [image, ...mounted].filter((each) => !isPlaceholder(each))
}

/**
 * Refuses a change to the settings that protect a stack from its deployers. Only an admin's own request may make one.
 * @param after undefined for a removal
 * @throws permission-denied `not-granted`
 */
export function keepAdminSettings(deployer: Deployer, before: Service | undefined, after: Service | undefined): void {
  if (before !== undefined) authorizeRetention(deployer, before, after)
  if (after === undefined) return
  authorizeAdditions(deployer, before, after)
  const changed = RETENTION_LABELS.find(
    (key) => after.spec?.annotations?.labels[key] !== before?.spec?.annotations?.labels[key],
  )
  if (changed !== undefined)
    throw refusal(deployer.user, 'Labels', `set, change or remove the label ${changed}`, {
      advice: 'only an admin may',
    })
}

/**
 * Lets a deployer remove entries from the migration labels, but not add any. The constraints and volumes that these
 * labels list survive a later deployment by an admin.
 */
function authorizeAdditions({ user }: Deployer, before: Service | undefined, after: Service): void {
  for (const label of [ADDED_CONSTRAINTS_LABEL, ADDED_VOLUMES_LABEL]) {
    const allowed = new Set(before?.spec?.annotations?.labels[label]?.split(','))
    const listed = new Set(after.spec?.annotations?.labels[label]?.split(','))
    if (!listed.isSubsetOf(allowed)) throw refusal(user, 'Labels', `set the label ${label}`, { advice: 'remove it' })
  }
}

/**
 * Prevents a deployer from detaching a volume that has an admin's retention rule. The rule protects the volume's old
 * backups only while this service mounts the volume.
 */
function authorizeRetention({ user }: Deployer, before: Service, after: Service | undefined): void {
  if (before.spec?.annotations?.labels[KEEP_LABEL] === undefined) return
  // With the policy `empty` or `cache`, a slot gives up its volume when it moves.
  const policyOf = (service: Service | undefined): string =>
    service?.spec?.annotations?.labels['essaim.volume.move'] ?? ''
  const kept =
    ['empty', 'cache'].includes(policyOf(after)) && policyOf(after) !== policyOf(before) ? [] : volumesOf(after)
  const [lost] = new Set(volumesOf(before)).difference(new Set(kept))
  if (lost === undefined) return
  const advice = `the label ${KEEP_LABEL} of ${nameOf(before)} keeps its old backups, so only an admin may`
  throw refusal(user, '', `stop using the volume ${lost}`, { advice })
}

const replicasOf = (service: Service | undefined): number =>
  service?.spec?.mode?.mode?.$case === 'replicated' ? service.spec.mode.mode.value.replicas : 0

function authorizePlacement({ user }: Deployer, spec: ServiceSpec): void {
  if (!lacksConstraint(user, spec)) return
  const advice = 'deploy this version again instead of returning to it'
  throw refusal(user, 'TaskTemplate.Placement', 'run tasks on managers', { advice })
}

/**
 * Refuses a dump command for a service with a shared volume. A dump replaces the volume's regular backup, so the
 * volume's owner could be left without a backup.
 */
function authorizeDump(deployer: Deployer, serviceId: string, { annotations, task }: ServiceSpec): void {
  const { user, facts } = deployer
  if (annotations?.labels['essaim.backup.dump'] === undefined) return
  // The command also runs in the earlier tasks, as long as an update has not replaced them.
  for (const { spec, serviceAnnotations, desiredState } of facts.tasks({ serviceId }))
    if (desiredState <= TaskState.RUNNING) requireCheckedMounts(deployer, spec, serviceAnnotations)
  const shared = containerIn(task)?.mounts.find((mount) => isGrantedVolume(user, mount))
  if (shared !== undefined)
    throw refusal(user, 'Labels', `name a dump command for a service with the shared volume ${shared.source}`)
}

/** The default ports for HTTP, HTTPS, users, managers, nodes, overlays, encrypted overlays and Raft. */
const CLUSTER_PORTS = [80, 443, 2376, 2377, 2378, 4789, 4790, 7946]

/**
 * Authorises the ports that a service publishes. A granted range excludes the cluster's own ports: by taking such a
 * port, a deployer could prevent a node from becoming a manager, for example.
 * @throws permission-denied `not-granted`
 */
export function authorizePorts(
  deployer: Deployer,
  before: EndpointSpec | undefined,
  after: EndpointSpec | undefined,
): void {
  const { user, facts } = deployer
  const grants = grantsOf(user, 'Ports').map(parsePortGrant)
  const { api, http, dataPathPort = 0 } = facts.cluster() ?? {}
  const chosen = [api?.port, http?.httpPort, http?.httpsPort, dataPathPort, dataPathPort && dataPathPort + 1]
  const published = new Set(before?.ports.map(({ publishedPort }) => publishedPort))
  const reserved = [...CLUSTER_PORTS, ...chosen].filter((port = 0) => !published.has(port))
  for (const config of after?.ports ?? []) {
    const { publishedPort: port } = config
    const usable = reserved.includes(port) ? grants.filter(({ first, last }) => first === last) : grants
    if (usable.some((grant) => coversPort(grant, config))) continue
    if (port === 0) throw refusal(user, 'EndpointSpec.Ports', 'publish a random port', { advice: 'name the port' })
    const needed = toPortGrant(config)
    reportMissing(deployer, 'EndpointSpec.Ports', `publish the port ${needed}`, ['Ports', needed])
  }
}

/**
 * Refuses a port that an admin's running release is about to publish. That release may have taken the port from this
 * stack, and may still be building its images.
 */
function authorizeAwaitedPorts(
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
