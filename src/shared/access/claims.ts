/**
 * Adds owner labels to the specs of a delegated stack, before the handlers see them. The labels only claim ownership:
 * `authorizeChange` authorises the result.
 */
import { MountType, type Annotations, type ContainerSpec, type Mount } from '../../../proto/gen/objects.ts'
import type { Network, NetworkAttachmentConfig, Service, ServiceSpec } from '../../../proto/gen/objects.ts'
import { CONFINED_LABEL, GRANTED_LABEL, OWNER_LABEL, ownerOf, STACK_LABEL } from '../base/stack-labels.ts'
import { findAccount } from './accounts.ts'
import { findPrefix } from './names.ts'
import { findVolumeAccess } from './narrow-grants.ts'
import { refusal } from './refusals.ts'
import { keepsTasks } from './services.ts'
import { lacksConstraint, withConstraintOf } from './specs.ts'
import { authorizeFiles, authorizeNetworkUse, findUncheckedMount, isGrantedMount, withServiceName } from './tasks.ts'
import { containerIn, type Annotated } from '../service-spec/lookups.ts'
import { grantsOf, mayDeploy, stackOwning, type Deployer } from './users.ts'

type FindNetwork = (reference: string) => Network | undefined

/**
 * Returns the stack that will own the object. The sent labels decide first, then the stored object's owner, and then
 * the prefix of the name.
 * @throws permission-denied `not-granted`
 */
export function chooseStack(
  { user }: Pick<Deployer, 'user'>,
  sent: Annotations | undefined,
  current: Annotated | undefined,
): string {
  const name = sent?.name ?? ''
  const stacks = grantsOf(user, 'Stacks')
  const stack = ownerOf(sent?.labels) || (current ? stackOwning(current) : findPrefix(stacks, name))
  if (stack === undefined)
    throw refusal(user, 'Name', `use the name ${name}`, {
      advice: `its names start with ${stacks.map((each) => `${each}_`).join(' or ') || 'a stack, and it has none'}`,
    })
  if (stack !== '' && !mayDeploy(user, stack))
    throw refusal(user, 'Labels', `change the stack ${stack}`, ['Stacks', stack])
  return stack
}

/**
 * Adds the owner label to the spec of a network, secret or config, unless the spec names an owner.
 * @throws permission-denied `not-granted`
 */
export function claimObject<S extends NonNullable<Annotated['spec']>>(
  deployer: Deployer,
  spec: S,
  current?: Annotated,
): S {
  const { name = '', labels = {} } = spec.annotations ?? {}
  const stack = chooseStack(deployer, spec.annotations, current)
  return ownerOf(labels) === '' ? { ...spec, annotations: { name, labels: { ...labels, [OWNER_LABEL]: stack } } } : spec
}

/**
 * Returns the spec as a delegated stack stores it. A spec whose tasks stay the same is not changed, so that no task is
 * replaced only because the stack was delegated.
 * @param findNetwork finds a network among those that the caller sees
 * @throws permission-denied `not-granted`
 */
export function claimService(
  caller: Deployer,
  spec: ServiceSpec,
  current: Service | undefined,
  findNetwork: FindNetwork,
): ServiceSpec {
  const { task } = spec
  if (task === undefined || containerIn(task) === undefined) return spec
  const deployer = { ...caller, user: findAccount(caller.facts, chooseStack(caller, spec.annotations, current)) }
  const networks = task.networks.map((config) => ({
    ...config,
    target: findNetwork(config.target)?.id ?? config.target,
  }))
  const resolved = { ...spec, task: { ...task, networks } }
  const mustMove = CONFINED_LABEL in (spec.annotations?.labels ?? {}) && lacksConstraint(deployer.user, spec)
  // A deployer's forced restart replaces the tasks anyway, and is the way to have their mounts checked.
  const isRestart = deployer.isAdmin !== true && task.forceUpdate !== current?.spec?.task?.forceUpdate
  const mustCheck = isRestart && findUncheckedMount(deployer, task, spec.annotations) !== undefined
  if (keepsTasks(deployer, current?.spec, resolved) && !mustMove && !mustCheck) return resolved
  return confineService(deployer, spec, current, findNetwork)
}

/**
 * Adds the owner labels and the constraint of a stack's account, confines the routes and resolves the networks.
 * @throws permission-denied `not-granted`
 */
export function confineService(
  deployer: Deployer,
  spec: ServiceSpec,
  current: Service | undefined,
  findNetwork: FindNetwork,
): ServiceSpec {
  const container = containerIn(spec.task)
  if (spec.task === undefined || container === undefined) return spec
  const { name = '', labels = {} } = spec.annotations ?? {}
  const [stack = ''] = grantsOf(deployer.user, 'Stacks')
  // Check the references here to name the missing grant. The handlers would only report "not found".
  authorizeFiles(deployer, container)
  const networks = (spec.task.networks.length > 0 ? spec.task.networks : spec.networks).map((config) => {
    const network = findNetwork(config.target)
    authorizeNetworkUse(deployer, network, config.target)
    const isOwn = stackOwning(network ?? {}) === stack
    return { ...(isOwn ? config : withoutShortName(config, stack, name)), target: network?.id ?? config.target }
  })
  const confined = grantsOf(deployer.user, 'Middlewares').filter((each) =>
    Object.values(labels).some((value) => value.toLowerCase().includes(each)),
  )
  const value = claimContainer(deployer, { stack, name }, container, containerIn(current?.spec?.task))
  return withConstraintOf(deployer.user, {
    ...spec,
    annotations: { name, labels: { ...labels, [STACK_LABEL]: stack, [CONFINED_LABEL]: confined.join() } },
    networks: [],
    task: { ...spec.task, networks, runtime: { $case: 'container', value } },
  })
}

/**
 * Removes the service's short name from its aliases on a network. `stack deploy` gives `shop_db` the alias `db` on all
 * networks, but on a shared network that name may belong to another stack.
 */
function withoutShortName(config: NetworkAttachmentConfig, stack: string, name: string): NetworkAttachmentConfig {
  return { ...config, aliases: config.aliases.filter((alias) => `${stack}_${alias}` !== name) }
}

/**
 * Adds the labels with which the node checks the real mounts. The stack's own volumes must have no other owner and no
 * device. A granted directory or volume must not amount to root.
 */
export function claimMounts({ user }: Deployer, serviceName: string, container: ContainerSpec): ContainerSpec {
  const isGranted = (mount: Mount): boolean => isGrantedMount(user, mount)
  const mounts = container.mounts.map((mount) => {
    if (mount.type !== MountType.VOLUME) return mount
    const volume = mount.volume ?? { noCopy: false, labels: {}, driverName: '', driverOptions: {}, subpath: '' }
    // The node would fill an empty volume with the image's files, even for a read-only mount.
    const mayOnlyRead = isGranted(mount) && findVolumeAccess(user, mount.source) === 'read'
    if (mayOnlyRead) return { ...mount, volume: { ...volume, noCopy: true } }
    const owner = findPrefix(grantsOf(user, 'Stacks'), withServiceName(mount.source, serviceName))
    if (isGranted(mount) || owner === undefined) return mount
    return { ...mount, volume: { ...volume, labels: { ...volume.labels, [OWNER_LABEL]: owner } } }
  })
  const granted = mounts.some(isGranted) && { [GRANTED_LABEL]: '' }
  return { ...container, mounts, labels: { ...container.labels, ...granted } }
}

function claimContainer(
  deployer: Deployer,
  { stack, name }: { readonly stack: string; readonly name: string },
  container: ContainerSpec,
  current: ContainerSpec | undefined,
): ContainerSpec {
  // Without an explicit stack label, the container would inherit the label from its image.
  const needsLabel = current?.image !== container.image || STACK_LABEL in current.labels
  const labels = needsLabel ? { [STACK_LABEL]: stack, ...container.labels } : container.labels
  return claimMounts(deployer, name, { ...container, labels })
}
