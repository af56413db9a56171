/** Decides which images a release must build, and which it takes from an earlier release with the same inputs. */
import { hash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import { ImageBuild, TaskState, type BuildSpec, type ServiceSpec } from '../../../../proto/gen/objects.ts'
import { RebuildPolicy, type DesiredStack } from '../../../../proto/gen/releases.ts'
import { ADMIN } from '../../../shared/access/index.ts'
import { imagesIn } from '../../../shared/service-spec/lookups.ts'
import { failedPrecondition } from '../../../shared/base/errors.ts'
import { isShippedPlaceholder } from '../../../shared/releases/built-images.ts'
import { shouldRun, newestFirst, stateOf } from '../../task-rules/task-life.ts'
import { belongsOn } from '../../placement/index.ts'
import type { ReadView } from '../../store/index.ts'
import { imagesOfStack, listParents } from './images.ts'
import { architectureOf } from './nodes.ts'
import { findPresentBuild } from './present.ts'

interface BuildContext {
  readonly view: ReadView
  readonly stack: string
  /** The release's user; '' for an admin. */
  readonly deployerId: string
}

type BuildChoices = Pick<DesiredStack, 'rebuild' | 'buildArgs'>

const DEFAULT_CHOICES: BuildChoices = { rebuild: RebuildPolicy.CHANGED, buildArgs: {} }

/**
 * Returns a reused or a new build for each spec. Only new builds have an empty `image`.
 * @param specs sorted so that each build follows the builds that it depends on
 * @param services the release's service specs, with image placeholders
 * @throws failed-precondition `not-built`
 */
export function planBuilds(
  context: BuildContext,
  specs: readonly BuildSpec[],
  services: readonly ServiceSpec[],
  choices = DEFAULT_CHOICES,
): ImageBuild[] {
  const plan = (mayReuse: (build: ImageBuild) => boolean): ImageBuild[] => {
    const builds: ImageBuild[] = []
    for (const spec of specs) {
      const users = services.filter(({ task }) => imagesIn(task).includes(spec.name))
      const parents = listParents(spec, builds).map(({ image }) => image)
      const withArgs = { ...spec, args: { ...spec.args, ...choices.buildArgs } }
      const earlier = findEarlier(context, withArgs, { users, parents, rebuild: choices.rebuild })
      const build = earlier !== undefined && mayReuse(earlier) ? earlier : createBuild(context, withArgs)
      const hasOwnArgs = Object.keys(choices.buildArgs).length > 0
      const fileKey = hasOwnArgs ? computeKey(spec, context.deployerId !== ADMIN) : build.fileKey
      builds.push({ ...build, service: spec.service, fileKey })
    }
    return builds
  }
  const isOwn = ({ uploaderId }: ImageBuild): boolean => uploaderId === context.deployerId
  const first = plan(() => true)
  const parents = specs.flatMap((spec) => listParents(spec, first))
  // A new build can read all files of its parent images, and exposes its secrets to their code. So the parents must
  // come from the same user as the new build.
  const hasOwnParents = first.every(({ spec }) => spec === undefined || listParents(spec, first).every(isOwn))
  return hasOwnParents ? first : plan((build) => isOwn(build) || parents.every(({ name }) => name !== build.name))
}

function createBuild({ deployerId }: BuildContext, spec: BuildSpec): ImageBuild {
  const key = computeKey(spec, deployerId !== ADMIN)
  return ImageBuild.fromPartial({ name: spec.name, service: spec.service, spec, key, uploaderId: deployerId })
}

interface BuildUse extends Pick<BuildChoices, 'rebuild'> {
  /** The services that get the image. */
  readonly users: readonly ServiceSpec[]
  /** The images of the release's other builds from which it is made. */
  readonly parents: readonly string[]
}

/**
 * Returns the earlier build that the release takes, or undefined if it must build.
 * @throws failed-precondition `not-built`
 */
function findEarlier(context: BuildContext, spec: BuildSpec, use: BuildUse): ImageBuild | undefined {
  const avoidsBuilds = use.rebuild === RebuildPolicy.MISSING || use.rebuild === RebuildPolicy.NEVER
  // Mounted files are always the current ones, as with a bind mount.
  if (!avoidsBuilds || isShippedPlaceholder(spec.name)) return findReusable(context, spec, use)
  const present = findPresentBuild(context, spec)
  if (present !== undefined) return present.uploaderId === context.deployerId ? present : toForeignBuild(present, spec)
  if (use.rebuild === RebuildPolicy.MISSING) return undefined
  throw failedPrecondition(
    'not-built',
    `${spec.service} has no image yet; run "essaim compose build", or omit --no-build`,
  )
}

/** Returns an earlier build with the same inputs whose image can be reused, if there is one. */
function findReusable(
  context: BuildContext,
  spec: BuildSpec,
  { users, parents, rebuild }: BuildUse,
): ImageBuild | undefined {
  if (spec.noCache || spec.pull) return undefined
  const build = findNewest(context, spec, rebuild)
  if (build === undefined || build.lost || seemsLost(context.view, build, users)) return undefined
  if (!isDeepStrictEqual(build.parents, parents)) return undefined
  return fitsNodes(context.view, spec, build, users) ? build : undefined
}

/** Hashes the inputs of a build. As in Docker, a changed secret or registry login does not cause a rebuild. */
function computeKey(spec: BuildSpec, isOfDeployer: boolean): string {
  const { name, context, dockerfile, target, platform, extraHosts, noNetwork } = spec
  const pairs = [spec.args, spec.labels].map((values) => Object.entries(values).sort())
  const inputs = [name, context, dockerfile, target, platform, extraHosts, noNetwork, pairs, isOfDeployer]
  const contexts = Object.entries(spec.contexts).map(([key, { source }]) => [key, source?.$case, source?.value])
  return hash('sha256', JSON.stringify([...inputs, ...contexts.sort()]))
}

/** Returns the newest build that has the same inputs. */
function findNewest(context: BuildContext, spec: BuildSpec, rebuild: RebuildPolicy): ImageBuild | undefined {
  const { view, stack, deployerId } = context
  const adminsKey = computeKey(spec, false)
  const deployersKey = computeKey(spec, true)
  const isSameKey = (key: string | undefined): boolean => key === adminsKey || key === deployersKey
  const hasSameInputs = ({ key, fileKey }: ImageBuild): boolean =>
    isSameKey(key) || (rebuild === RebuildPolicy.CHANGED_FILES && isSameKey(fileKey))
  for (const { id, builds, error } of imagesOfStack(view, stack)) {
    const build = builds.find((each) => each.image !== '' && hasSameInputs(each))
    if (build === undefined) continue
    // An old build records only whether its user was an admin.
    const uploaderId = build.uploaderId ?? (build.key === adminsKey ? ADMIN : undefined)
    // A release that has failed to deliver its images may have lost them.
    if (error !== '' && builds.every(({ image }) => image !== '')) return undefined
    const isOwnRelease = view.get('release', id)?.deployerId === deployerId
    return { ...(isOwnRelease ? build : toForeignBuild(build, spec)), uploaderId }
  }
  return undefined
}

/**
 * A user's later builds start from the base images that its releases record. So another user's base images are dropped:
 * users must not obtain or choose each other's base images.
 */
function toForeignBuild(build: ImageBuild, spec: BuildSpec): ImageBuild {
  // Nor may the ONBUILD instructions of those images make this user's client send more files than it does now.
  const sendsWholeContext = spec.part === undefined
  return { ...build, bases: {}, ...(!sendsWholeContext && { hasTriggers: false }) }
}

/**
 * Returns false if the service's constraints now allow only nodes of another architecture than the image's. Nodes that
 * are down count too.
 */
function fitsNodes(view: ReadView, spec: BuildSpec, build: ImageBuild, users: readonly ServiceSpec[]): boolean {
  const service = users.find(({ task }) => imagesIn(task)[0] === spec.name)
  if (service === undefined || spec.platform !== '') return true
  const nodes = [...view.list('node')].filter((node) => node.description && belongsOn(service.task, node))
  return nodes.length === 0 || nodes.some((node) => architectureOf(node) === build.architecture)
}

/**
 * Returns true if the newest task with the image was rejected, and no such task runs. This happens after a cluster is
 * restored from a backup without images. A wrong guess is harmless: the rebuild comes from the cache and changes
 * nothing.
 */
export function seemsLost(
  view: ReadView,
  { image }: Pick<ImageBuild, 'image'>,
  users: readonly ServiceSpec[],
): boolean {
  const tasks = users
    .flatMap(({ annotations }) => view.byName('service', annotations?.name ?? ''))
    .flatMap(({ id }) => [...view.tasks({ serviceId: id })])
    .filter((task) => imagesIn(task.spec).includes(image) && stateOf(task) >= TaskState.RUNNING)
  const [newest] = tasks.sort(newestFirst)
  const isRunning = tasks.some((task) => stateOf(task) === TaskState.RUNNING && shouldRun(task))
  return newest !== undefined && stateOf(newest) === TaskState.REJECTED && !isRunning
}
