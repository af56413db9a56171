/** Decides which images a release must build, and which it takes from an earlier release with the same inputs. */
import { hash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import { ImageBuild, TaskState, type BuildSpec, type ServiceSpec } from '../../../../proto/gen/objects.ts'
import {
  ADMIN,
  findDeployer,
  hasDeployers,
  imagesIn,
  inStack,
  withConstraintOf,
  mayAuthorRun,
  mayDeploy,
  recordsAuthors,
  UNKNOWN_AUTHOR,
} from '../../../shared/access/index.ts'
import { isWanted, newestFirst, stateOf } from '../../task-rules/task-life.ts'
import { belongsOn } from '../../placement/index.ts'
import type { ReadView } from '../../store/index.ts'
import { imagesOfStack, listParents } from './images.ts'
import { architectureOf } from './nodes.ts'

interface BuildContext {
  readonly view: ReadView
  readonly stack: string
  /** The release's user; '' for an admin. */
  readonly deployerId: string
}

/**
 * Returns an earlier build or a new one for each spec. Only a new one has no `image`.
 *
 * @param specs each after those that it needs
 * @param services the release's specs, with placeholders
 */
export function planBuilds(
  context: BuildContext,
  specs: readonly BuildSpec[],
  services: readonly ServiceSpec[],
): ImageBuild[] {
  const plan = (mayReuse: (build: ImageBuild) => boolean): ImageBuild[] => {
    const builds: ImageBuild[] = []
    for (const spec of specs) {
      const users = services.filter(({ task }) => imagesIn(task).includes(spec.name))
      const earlier = findReusable(context, spec, users)
      const parents = listParents(spec, builds).map(({ image }) => image)
      const fits = earlier !== undefined && mayReuse(earlier) && isDeepStrictEqual(earlier.parents, parents)
      builds.push(fits ? { ...earlier, service: spec.service } : createBuild(context, spec))
    }
    return builds
  }
  const isOwn = ({ author }: ImageBuild): boolean => author === context.deployerId
  const first = plan(() => true)
  const parents = specs.flatMap((spec) => listParents(spec, first))
  // A new build reads all files of its parents, and runs their code with its own secrets. So they must be its author's.
  const hasOwnParents = first.every(({ spec }) => spec === undefined || listParents(spec, first).every(isOwn))
  const builds = hasOwnParents
    ? first
    : plan((build) => isOwn(build) || parents.every(({ name }) => name !== build.name))
  return recordsAuthors(context.view) ? builds : builds.map((build) => ({ ...build, author: undefined }))
}

function createBuild({ deployerId }: BuildContext, spec: BuildSpec): ImageBuild {
  const key = computeKey(spec, deployerId !== ADMIN)
  return ImageBuild.fromPartial({ name: spec.name, service: spec.service, spec, key, author: deployerId })
}

/** @param users the services that get the image */
function findReusable(context: BuildContext, spec: BuildSpec, users: readonly ServiceSpec[]): ImageBuild | undefined {
  if (spec.noCache || spec.pull) return undefined
  const build = findNewest(context, spec, users)
  if (build === undefined || build.lost || seemsLost(context.view, build, users)) return undefined
  return fitsNodes(context.view, spec, build, users) ? build : undefined
}

/** As in Docker, other values of secrets and other logins are no reason to build again. */
function computeKey(spec: BuildSpec, isOfDeployer: boolean): string {
  const { name, context, dockerfile, target, platform, extraHosts, noNetwork } = spec
  const pairs = [spec.args, spec.labels].map((values) => Object.entries(values).sort())
  const inputs = [name, context, dockerfile, target, platform, extraHosts, noNetwork, pairs, isOfDeployer]
  const contexts = Object.entries(spec.contexts).map(([key, { source }]) => [key, source?.$case, source?.value])
  return hash('sha256', JSON.stringify([...inputs, ...contexts.sort()]))
}

/** Returns the newest build that has the same inputs, and an author whom the services may trust. */
function findNewest(context: BuildContext, spec: BuildSpec, users: readonly ServiceSpec[]): ImageBuild | undefined {
  const { view, stack, deployerId } = context
  const adminsKey = computeKey(spec, false)
  const deployersKey = computeKey(spec, true)
  for (const { id, builds, error } of imagesOfStack(view, stack)) {
    const build = builds.find(({ key, image }) => image !== '' && (key === adminsKey || key === deployersKey))
    if (build === undefined) continue
    const author = build.author ?? (build.key === adminsKey ? ADMIN : UNKNOWN_AUTHOR)
    if (!isTrusted(context, author, users)) continue
    // A release that has failed to deliver its images may have lost them.
    if (error !== '' && builds.every(({ image }) => image !== '')) return undefined
    // The later builds of a release's user start from these base images. Another user must neither get nor choose them.
    const isOwnRelease = view.get('release', id)?.deployerId === deployerId
    return { ...build, author, bases: isOwnRelease ? build.bases : {} }
  }
  return undefined
}

/**
 * The inputs do not decide an image: its author also chooses the base images, the secrets and the cache. So another user
 * takes it only while the author could deploy the services itself.
 */
function isTrusted({ view, stack, deployerId }: BuildContext, author: string, users: readonly ServiceSpec[]): boolean {
  if (author === ADMIN || author === deployerId) return true
  const user = findDeployer(view, author)
  const isStillDeployer =
    author === UNKNOWN_AUTHOR ? hasDeployers(view, stack) : user !== undefined && mayDeploy(user, stack)
  const writer = findDeployer(view, deployerId)
  // The specs do not have the constraint yet that the leader adds for their writer.
  const placed = users.map((spec) => (writer ? withConstraintOf(inStack(view, writer, stack), spec) : spec))
  return isStillDeployer && placed.every((spec) => mayAuthorRun(view, author, spec))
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
