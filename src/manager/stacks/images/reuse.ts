/** Decides which images a release must build, and which it takes from an earlier release with the same inputs. */
import { hash } from 'node:crypto'
import { ImageBuild, TaskState, type BuildSpec, type ServiceSpec } from '../../../../proto/gen/objects.ts'
import { imagesIn, mayDeployerRun } from '../../../shared/access/index.ts'
import { isWanted, newestFirst, stateOf } from '../../task-rules/task-life.ts'
import { belongsOn } from '../../placement/index.ts'
import type { ReadView } from '../../store/index.ts'
import { imagesOfStack } from './images.ts'
import { architectureOf } from './nodes.ts'

interface Wish {
  readonly view: ReadView
  readonly stack: string
  /** '' for an admin. */
  readonly deployerId: string
}

/**
 * Returns an earlier build or a new one for each spec. Only a new one has no `image`.
 *
 * @param services the release's specs, with placeholders
 */
export function planBuilds(wish: Wish, specs: readonly BuildSpec[], services: readonly ServiceSpec[]): ImageBuild[] {
  return specs.map((spec) => {
    const { name, service } = spec
    const users = services.filter(({ task }) => imagesIn(task).includes(name))
    const known = spec.noCache || spec.pull ? undefined : findKnown(wish, spec, users)
    const isUsable =
      known !== undefined && fitsNodes(wish.view, spec, known, users) && !seemsLost(wish.view, known, users)
    return isUsable
      ? known
      : ImageBuild.fromPartial({ name, service, spec, key: computeKey(spec, wish.deployerId !== '') })
  })
}

/** As in Docker, other values of secrets and other logins are no reason to build again. */
function computeKey(spec: BuildSpec, isOfDeployer: boolean): string {
  const { name, context, dockerfile, target, platform, extraHosts, noNetwork } = spec
  const pairs = [spec.args, spec.labels].map((values) => Object.entries(values).sort())
  const inputs = [name, context, dockerfile, target, platform, extraHosts, noNetwork, pairs, isOfDeployer]
  return hash('sha256', JSON.stringify(inputs))
}

/**
 * Returns the newest build with the same inputs. A deployer chooses the content of its build even so, by its base images,
 * secrets and cache. So an admin takes such a build only for services that a deployer could run itself.
 */
function findKnown(wish: Wish, spec: BuildSpec, users: readonly ServiceSpec[]): ImageBuild | undefined {
  const { view, stack, deployerId } = wish
  const ofAdmin = computeKey(spec, false)
  const ofDeployer = computeKey(spec, true)
  const isBuilt = ({ image }: ImageBuild): boolean => image !== ''
  const isSame = (build: ImageBuild): boolean =>
    isBuilt(build) &&
    (build.key === ofAdmin ||
      (build.key === ofDeployer && (deployerId !== '' || users.every((each) => mayDeployerRun(view, stack, each)))))
  const newest = imagesOfStack(view, stack).find(({ builds }) => builds.some(isSame))
  const build = newest?.builds.find(isSame)
  // A release that has failed to deliver its images may have lost them.
  if (newest === undefined || build === undefined || (newest.error !== '' && newest.builds.every(isBuilt)))
    return undefined
  // The later builds of a release's user start from these base images. Another user must neither get nor choose them.
  return view.get('release', newest.id)?.deployerId === deployerId ? build : { ...build, bases: {} }
}

/** Returns false if the service's constraints have moved it to nodes of another architecture. Nodes that are down count. */
function fitsNodes(view: ReadView, spec: BuildSpec, build: ImageBuild, users: readonly ServiceSpec[]): boolean {
  const service = users.find(({ task }) => imagesIn(task)[0] === spec.name)
  if (service === undefined || spec.platform !== '') return true
  const nodes = [...view.list('node')].filter((node) => node.description && belongsOn(service.task, node))
  return nodes.length === 0 || nodes.some((node) => architectureOf(node) === build.architecture)
}

/**
 * Returns true if the last task with the image was rejected, and none runs. That happens after a cluster was restored from a
 * backup, which has no images. If the tasks have another problem, the build comes from the cache and changes nothing.
 */
function seemsLost(view: ReadView, { image }: ImageBuild, users: readonly ServiceSpec[]): boolean {
  const tasks = users
    .flatMap(({ annotations }) => view.byName('service', annotations?.name ?? ''))
    .flatMap(({ id }) => [...view.tasks({ serviceId: id })])
    .filter((task) => imagesIn(task.spec).includes(image) && stateOf(task) >= TaskState.RUNNING)
  const [newest] = tasks.sort(newestFirst)
  const isRunning = tasks.some((task) => stateOf(task) === TaskState.RUNNING && isWanted(task))
  return newest !== undefined && stateOf(newest) === TaskState.REJECTED && !isRunning
}
