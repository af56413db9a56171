/**
 * Adds owner labels to the specs that a deployer sends, before the handlers see them. The labels only claim ownership:
 * `authorizeChange` authorises the result.
 */
import { MountType, type Annotations, type ContainerSpec, type Mount } from '../../../proto/gen/objects.ts'
import type { Network, NetworkAttachmentConfig, Service, ServiceSpec } from '../../../proto/gen/objects.ts'
import { OWNER_LABEL, ownerOf, STACK_LABEL } from '../base/stack-labels.ts'
import { CONFINED_LABEL } from '../http-routes/index.ts'
import { isScaling, keepOffManagers } from './changes.ts'
import { findPrefix } from './names.ts'
import { withinStack } from './stack-grants.ts'
import { containerIn, authorizeFiles, requireNetwork, withServiceName } from './tasks.ts'
import { grantsOf, mayDeploy, refusal, stackOwning, type Annotated, type Deployer } from './users.ts'

/**
 * Returns the stack that will own the object. The sent labels decide first, then the stored object's owner, and then
 * the prefix of the name.
 */
function chooseStack({ user }: Deployer, sent: Annotations | undefined, current: Annotated | undefined): string {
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
 * Marks a service spec as a deployer's: adds the owner labels, confines its routes and resolves its networks.
 * @param findNetwork finds a network among those that the user sees
 * @throws permission-denied `not-granted`
 */
export function claimService(
  caller: Deployer,
  spec: ServiceSpec,
  current: Service | undefined,
  findNetwork: (reference: string) => Network | undefined,
): ServiceSpec {
  const container = containerIn(spec.task)
  if (spec.task === undefined || container === undefined) return spec
  // Scaling leaves the spec as it is, so an admin's service does not become a deployer's. The exception is a deployer's
  // service that still has to leave the managers.
  const scaler = current && isScaling(current.spec, spec) ? withinStack(caller, stackOwning(current)) : undefined
  if (scaler && keepOffManagers(scaler.user, spec) === spec) return spec
  const { name = '', labels = {} } = spec.annotations ?? {}
  const stack = chooseStack(caller, spec.annotations, current)
  const deployer = withinStack(caller, stack)
  // Check the references here to name the missing grant. The handlers would only report "not found".
  authorizeFiles(deployer, container)
  const networks = (spec.task.networks.length > 0 ? spec.task.networks : spec.networks).map((config) => {
    const network = requireNetwork(deployer, findNetwork(config.target), config.target)
    const isOwn = mayDeploy(deployer.user, stackOwning(network))
    return { ...(isOwn ? config : withoutShortName(config, stack, name)), target: network.id }
  })
  const confined = grantsOf(deployer.user, 'Middlewares').filter((each) =>
    Object.values(labels).some((value) => value.toLowerCase().includes(each)),
  )
  const value = claimContainer(deployer, { stack, name }, container, containerIn(current?.spec?.task))
  return keepOffManagers(deployer.user, {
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
export function withoutShortName(
  config: NetworkAttachmentConfig,
  stack: string,
  name: string,
): NetworkAttachmentConfig {
  return { ...config, aliases: config.aliases.filter((alias) => `${stack}_${alias}` !== name) }
}

/**
 * Adds the owner label to each mount of the user's own volumes. The node then refuses to mount a volume that has
 * another owner or a device.
 */
export function claimMounts({ user }: Deployer, serviceName: string, mounts: readonly Mount[]): readonly Mount[] {
  return mounts.map((mount) => {
    const owner = findPrefix(grantsOf(user, 'Stacks'), withServiceName(mount.source, serviceName))
    if (mount.type !== MountType.VOLUME || owner === undefined || grantsOf(user, 'Volumes').includes(mount.source))
      return mount
    const volume = mount.volume ?? { noCopy: false, labels: {}, driverName: '', driverOptions: {}, subpath: '' }
    return { ...mount, volume: { ...volume, labels: { ...volume.labels, [OWNER_LABEL]: owner } } }
  })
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
  return { ...container, labels, mounts: claimMounts(deployer, name, container.mounts) }
}
