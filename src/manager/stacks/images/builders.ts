/**
 * Chooses the node for a build.
 *
 * A builder must be trusted: it controls the code that the service runs, and receives the build's files and secrets. So
 * a node qualifies only by its role and labels, which admins set. The node's own reports only affect the choice among
 * qualified nodes.
 */
import { NodeAvailability, type BuildSpec, type Node, type ServiceSpec } from '../../../../proto/gen/objects.ts'
import { findAdminsAccess } from '../../../shared/access/index.ts'
import { imagesIn } from '../../../shared/service-spec/lookups.ts'
import { BUILDER_LABEL, formatBuilderCommand, SHIPPED_DOCKERFILE } from '../../../shared/releases/built-images.ts'
import { failedPrecondition, unavailable } from '../../../shared/base/errors.ts'
import { sortByPreference } from '../../../shared/base/preference.ts'
import type { MissingBuilder } from '../../../shared/problems/index.ts'
import { imageArchitecture } from '../../../shared/syntax/architecture.ts'
import { memoryForTasks } from '../../placement/index.ts'
import { findPreviewSource } from '../../facts/previews.ts'
import type { ReadView } from '../../store/index.ts'
import { imagesOfStack } from './images.ts'
import { architectureOf, isManager, isUsable, nodesForService } from './nodes.ts'

interface BuildPermissions {
  readonly stack: string
  /** True if the release's user may not run anything on managers. */
  readonly workersOnly: boolean
}

export interface BuildPlace extends BuildPermissions {
  readonly spec: BuildSpec
  readonly service: ServiceSpec | undefined
  /** The nodes that may have a build cache for this image, best candidate first. */
  readonly cacheNodeIds: readonly string[]
  /** The architecture of the image's latest build; '' if it was never built. */
  readonly architecture: string
  readonly failedNodeIds: readonly string[]
  readonly leaderId: string
}

interface Builders {
  /** The nodes with `BUILDER_LABEL`, or else the managers. */
  readonly regular: readonly Node[]
  /** The nodes with the stack's own label. They get only the builds that no regular builder may or can take. */
  readonly substitutes: readonly Node[]
}

const hasLabel = (node: Node, label: string): boolean => node.spec?.annotations?.labels[label] === 'true'

/** Returns the stack whose builder label applies. A preview uses the builders of its parent stack. */
const findLabelledStack = (view: ReadView, stack: string): string => findPreviewSource(view, stack)?.id ?? stack

function listBuilders(view: ReadView, { stack, workersOnly }: BuildPermissions): Builders {
  const nodes = [...view.list('node')].filter((node) => !(workersOnly && isManager(node)))
  const labelled = nodes.filter((node) => hasLabel(node, BUILDER_LABEL))
  const ownLabel = `${BUILDER_LABEL}.${findLabelledStack(view, stack)}`
  return {
    regular: labelled.length > 0 ? labelled : nodes.filter(isManager),
    substitutes: nodes.filter((node) => hasLabel(node, ownLabel)),
  }
}

/**
 * Returns the node that should run a build now.
 * @throws failed-precondition `no-such-platform`; `no-builder` if no node is allowed to build the image; `no-space` or
 * `no-build-node` if no builder is ready; unavailable `no-other-node` if the build has failed on every ready builder
 */
export function chooseBuildNode(view: ReadView, place: BuildPlace): Node {
  const { spec, service, cacheNodeIds, failedNodeIds, leaderId } = place
  const isMountedFiles = spec.dockerfile === SHIPPED_DOCKERFILE && imagesIn(service?.task)[0] !== spec.name
  const ready = isMountedFiles ? requirePackers(view, place) : requireBuilders(view, place)
  const untried = ready.filter(({ id }) => !failedNodeIds.includes(id))
  const oldestCacheFirst = cacheNodeIds.toReversed()
  const [best] = sortByPreference(untried, [
    (node) => node.spec?.availability === NodeAvailability.ACTIVE,
    (node) => oldestCacheFirst.lastIndexOf(node.id),
    (node) => Math.round(memoryForTasks(node) / 2 ** 30),
    (node) => node.id !== leaderId,
  ])
  if (best === undefined) throw unavailable('no-other-node', 'the build has failed on every suitable node')
  return best
}

const toRefusalCode = (unusable: readonly Node[]): string =>
  unusable.some(({ description }) => description?.diskNearlyFull) ? 'no-space' : 'no-build-node'

/**
 * Returns the managers that can pack mounted files into an image. Managers always do this, because packing runs none of
 * the project's code, and the image fits every architecture.
 */
function requirePackers(view: ReadView, place: BuildPlace): readonly Node[] {
  const managers = [...view.list('node')].filter((node) => isManager(node) && isUsable(node))
  if (managers.length > 0) return managers
  throw failedPrecondition(
    toRefusalCode([...view.list('node')].filter(isManager)),
    `cannot pack the mounted files of ${place.spec.service}: no manager is ready and has free disk space`,
  )
}

function requireBuilders(view: ReadView, place: BuildPlace): readonly Node[] {
  const builders = listBuilders(view, place)
  const architecture = chooseArchitecture(view, place, builders)
  const fits = (node: Node): boolean => architectureOf(node) === architecture
  for (const group of [builders.regular, builders.substitutes]) {
    const ready = group.filter((node) => fits(node) && isUsable(node))
    if (ready.length > 0) return ready
  }
  const refusal = `no node can build the image of ${place.spec.service}`
  if (![...view.list('node')].some(fits))
    throw failedPrecondition('no-such-platform', `${refusal}: the cluster has no ${architecture} node`)
  const advice = `an admin can allow a worker to build for this stack with "${formatBuilderCommand(findLabelledStack(view, place.stack))}"`
  const fitting = [...builders.regular, ...builders.substitutes].filter(fits)
  const names = fitting.map((node) => node.description?.hostname ?? node.id)
  if (names.length > 0) {
    const problem = `each of its builders (${names.join(', ')}) is down or has a full disk`
    throw failedPrecondition(toRefusalCode(fitting), `${refusal}: ${problem}; ${advice}`)
  }
  const kind = place.workersOnly ? 'worker may build, and --workers-only excludes the managers' : 'node may build'
  throw failedPrecondition('no-builder', `${refusal}: no ${architecture} ${kind}; ${advice}`)
}

function chooseArchitecture(view: ReadView, place: BuildPlace, { regular, substitutes }: Builders): string {
  const [, named] = place.spec.platform.split('/')
  if (named !== undefined) return imageArchitecture(named)
  const ofService = nodesForService(view, place.service)
  const nodes = Map.groupBy(ofService.length > 0 ? ofService : view.list('node'), architectureOf)
  const [best = ''] = sortByPreference(
    [...nodes.keys()],
    [
      // Prefer the previous architecture, because the service's data may be on a node that has it.
      (name) => name === place.architecture,
      (name) => regular.some((node) => architectureOf(node) === name),
      (name) => substitutes.some((node) => architectureOf(node) === name),
      (name) => nodes.get(name)?.length ?? 0,
    ],
  )
  return best
}

/** Returns the stacks that run an image which no node may build again. */
export function listMissingBuilders(view: ReadView): readonly MissingBuilder[] {
  const stacks = new Set([...view.list('releaseImages')].map(({ stack }) => stack))
  return [...stacks].flatMap((stack) => findMissingBuilder(view, stack) ?? [])
}

function findMissingBuilder(view: ReadView, stack: string): MissingBuilder | undefined {
  const isRunning = (service: string, image: string): boolean =>
    imagesIn(view.byName('service', service)[0]?.spec?.task)[0] === image
  for (const { builds } of imagesOfStack(view, stack)) {
    const running = builds.filter(({ service, image }) => isRunning(service, image))
    if (running.length === 0) continue
    const workersOnly = findAdminsAccess(view, stack)?.user.spec?.workersOnly === true
    const { regular, substitutes } = listBuilders(view, { stack, workersOnly })
    const architectures = new Set([...regular, ...substitutes].map(architectureOf))
    const build = running.find(({ architecture }) => !architectures.has(architecture))
    return build && { stack, service: build.service, architecture: build.architecture }
  }
  return undefined
}
