/** The leader's side of one build: it prepares the node, follows the build, and has the result copied. */
import type { BuildStep } from '../../../proto/gen/builds.ts'
import { ImageBuild, NodeRole, type BuildSpec, type Node } from '../../../proto/gen/objects.ts'
import { isShippedPlaceholder, SHIPPED_DOCKERFILE, toBuiltTag } from '../../shared/releases/built-images.ts'
import {
  EssaimError,
  failedPrecondition,
  invalidArgument,
  messageOf,
  unavailable,
  hasCode,
} from '../../shared/base/errors.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import { listBuildInputs } from '../../shared/dockerfile/index.ts'
import { BUILD_EVENT, type BuildEvent, type BuildOrder, type FetchOrder } from '../../shared/peer/calls/builds.ts'
import { toImageVolumes } from '../../shared/service-spec/slot-volumes.ts'
import { parseReference } from '../../runtime/image/index.ts'
import { chooseBase } from './bases.ts'
import type { ImageParts } from './parts.ts'
import { queryImagePresence, chooseSources, copyImage, locateImage, toSource, waitForSpareCopies } from './delivery.ts'
import { readMessage, sendMessage } from '../../shared/peer/messages.ts'
import { computeLimits } from './limits.ts'

export interface RemoteBuild extends BuildStep {
  readonly spec: BuildSpec
  readonly node: Node
  readonly releaseId: string
  /** `ImageWork.key`. */
  readonly workKey: string
  readonly signal: AbortSignal
}

/** The node sends a heartbeat every 2 s. Its essaimd may be slow while it unpacks a layer on a busy machine. */
const SILENCE_MS = 20_000
const MAX_BASE_IMAGES = 50
/** The nodes that are asked whether they have a base image. Managers come first. */
const MAX_NODES_ASKED = 20
const MAX_ERROR_LENGTH = 1_000
/** The nodes that are asked to take the second copy, one after another. */
const MAX_KEEPERS_TRIED = 3

type BuiltImage = NonNullable<BuildEvent['built']>

/**
 * Runs a build on its node. Returns its `key`, `image`, `architecture`, `bases` and `volumes`.
 *
 * @throws failed-precondition `build-failed` if another attempt would fail too, or `files-missing`; any other error if
 * the node has failed
 */
export async function buildOnNode(parts: ImageParts, build: RemoteBuild): Promise<ImageBuild> {
  const { uploadScope, spec, node, key, signal } = build
  const { sources, warnings } = await findBases(parts, build)
  const foreign = Object.entries(sources).filter(([name]) => !Object.hasOwn(build.parents, name))
  const bases = Object.fromEntries(foreign.map(([name, { reference }]) => [name, reference]))
  // The next leader must find the same versions.
  if (foreign.length > 0) await record(parts, build, { bases }, warnings[0])
  for (const warning of warnings) parts.logs.append(build.workKey, `Warning: ${warning}\n`)
  for (const tree of [spec.context, ...listSources(spec, 'tree')])
    await parts.trees.bringTo(node.id, { stack: uploadScope, tree }, signal)
  const built = await follow(parts, build, toOrder(build, sources)).catch(async (error: unknown) => {
    const lacksFiles = hasCode(error, 'build-failed') && error.facts['lacksFiles'] === true
    if (lacksFiles) await record(parts, build, { bases, hasTriggers: true })
    throw error
  })
  const image = `${toBuiltTag(spec.name, built.digest)}@${built.digest}`
  if (node.role === NodeRole.MANAGER) {
    // Every node can fetch from a manager, and the keeper completes a copy that is late.
    await waitForSpareCopies(parts, makeSecondCopy(parts, build, image))
  } else {
    await checkWorkersResult(parts, build, built)
    await makeSecondCopy(parts, build, image)
  }
  const { architecture, hasTriggers } = built
  const volumes = built.volumes && { values: toImageVolumes(built.volumes) }
  return ImageBuild.fromPartial({ key, image, architecture, bases, hasTriggers, volumes })
}

const listSources = ({ contexts }: BuildSpec, ...kinds: readonly string[]): readonly string[] =>
  Object.values(contexts).flatMap(({ source }) => (source && kinds.includes(source.$case) ? source.value : []))

/** Stores what is known of a build that has no image. */
async function record(
  { control }: ImageParts,
  build: RemoteBuild,
  known: Partial<ImageBuild>,
  warning?: string,
): Promise<void> {
  const { releaseId, workKey, key, signal } = build
  const result = { $case: 'built', value: { ...ImageBuild.create({ key }), ...known } } as const
  await control.recordImageResult({ releaseId, key: workKey, result, hiddenFiles: [], warning }, signal)
}

/**
 * The architecture decides on which nodes the image runs, and the digest decides which content the worker may fetch
 * later.
 */
async function checkWorkersResult({ proofs }: ImageParts, build: RemoteBuild, built: BuiltImage): Promise<void> {
  if (built.architecture !== build.architecture)
    throw failedPrecondition(
      'build-failed',
      `the result is for ${built.architecture}, but the node was to build for ${build.architecture}`,
    )
  await proofs.require(build.node.id, built.digest, build.signal)
}

/** Pins the images that the Dockerfile names, with the permissions of the user who has made the release. */
async function findBases(parts: ImageParts, build: RemoteBuild) {
  const { spec, node, architecture, keeperIds, signal } = build
  const sources = new Map<string, FetchOrder>()
  const warnings: string[] = []
  try {
    const options = { ...spec, platform: `linux/${architecture}`, contexts: Object.keys(spec.contexts) }
    const names = [...listBuildInputs(spec.dockerfile, options).images, ...listSources(spec, 'image', 'build')]
    if (names.length > MAX_BASE_IMAGES)
      throw invalidArgument('bad-dockerfile', `the Dockerfile names more than ${MAX_BASE_IMAGES} images`)
    for (const name of names) {
      const registryAuth = spec.registryAuth[parseReference(name).domain] ?? ''
      const { reference, warning } = await chooseBase(parts, build, name, registryAuth)
      if (warning !== undefined) warnings.push(toSafeText(warning).slice(0, MAX_ERROR_LENGTH))
      // A manager with a full disk takes no copies, but it has the images that were loaded there.
      const asked = [...parts.peers.managers(), ...keeperIds].slice(0, MAX_NODES_ASKED)
      const nodeIds = chooseSources(asked, await locateImage(parts, reference, asked, signal))
      sources.set(name, await toSource(parts, node.id, { reference, registryAuth, nodeIds }, signal))
    }
  } catch (error) {
    signal.throwIfAborted()
    if (error instanceof EssaimError && error.class === 'unavailable') throw error
    throw failedPrecondition('build-failed', messageOf(error), { cause: error })
  }
  return { sources: Object.fromEntries(sources), warnings }
}

function toOrder(build: RemoteBuild, bases: BuildOrder['bases']): BuildOrder {
  const { stack, uploadScope, spec, node, deployer, containment } = build
  const { name, context, dockerfile, args, target, labels, noCache, extraHosts, noNetwork, shmBytes } = spec
  const secrets = Object.entries(spec.secrets).map(([id, data]) => [id, Buffer.from(data).toString('base64')] as const)
  return {
    stack,
    uploadScope,
    name,
    mountedBy: isShippedPlaceholder(name) && dockerfile === SHIPPED_DOCKERFILE ? spec.service : undefined,
    context,
    paths: spec.part?.paths,
    contexts: toOrderedContexts(spec),
    dockerfile,
    args,
    target,
    labels,
    noCache,
    extraHosts,
    noNetwork,
    shmBytes,
    bases,
    secrets: Object.fromEntries(secrets),
    isPreview: build.isPreview,
    isOfDeployer: deployer !== undefined,
    isOfAdmin: build.isOfAdmin,
    containment,
    nodeAddresses: build.nodeAddresses,
    limits: computeLimits(node, deployer),
  }
}

function toOrderedContexts({ contexts }: BuildSpec): BuildOrder['contexts'] {
  const ordered = Object.entries(contexts).map(([name, { source, part }]) => {
    const value = source?.value ?? ''
    return [name, source?.$case === 'tree' ? { tree: value, paths: part?.paths } : { image: value }] as const
  })
  return Object.fromEntries(ordered)
}

/** Starts or joins the build, writes its log, and returns its result. */
async function follow({ peers, logs, clock }: ImageParts, build: RemoteBuild, order: BuildOrder): Promise<BuiltImage> {
  const { node, workKey, key, signal } = build
  const socket = await peers.stream(node.id, 'build.run', { key: workKey + key }, { signal })
  try {
    sendMessage(socket, order)
    for (;;) {
      const silence = clock.after(SILENCE_MS, () => socket.destroy(new Error('the node is silent')))
      const event = await readMessage(socket, BUILD_EVENT).finally(() => silence.clear())
      // The steps that pack mounted files are not the user's.
      if (event.log && order.mountedBy === undefined) logs.append(workKey, event.log)
      if (event.built !== undefined) return event.built
      if (event.failure !== undefined) throw toError(event.failure)
    }
  } finally {
    socket.destroy()
  }
}

function toError({
  message,
  isOfNode,
  lacksSpace = false,
  lacksFiles = false,
}: NonNullable<BuildEvent['failure']>): Error {
  const text = toSafeText(message).slice(0, MAX_ERROR_LENGTH)
  const details = { facts: { lacksSpace, lacksFiles } }
  return isOfNode ? unavailable('node-failed', text, details) : failedPrecondition('build-failed', text, details)
}

/**
 * Copies the image to another node, if possible to a manager. Until then, the loss of the build node would lose the
 * image.
 *
 * @throws the last error, if only a worker has the image or the build node is gone
 */
async function makeSecondCopy(parts: ImageParts, { node, keeperIds, signal }: RemoteBuild, reference: string) {
  const others = keeperIds.filter((id) => id !== node.id).slice(0, MAX_KEEPERS_TRIED)
  const responses = await queryImagePresence(parts, reference, others, signal)
  let failure: unknown
  for (const nodeId of others.filter((id) => responses.has(id))) {
    try {
      await copyImage(parts, nodeId, { reference, registryAuth: '', nodeIds: [node.id] }, signal)
      return
    } catch (error) {
      signal.throwIfAborted()
      failure = error
    }
  }
  if (failure === undefined) return
  const hasImage = await queryImagePresence(parts, reference, [node.id], signal)
  const isOnManager = node.role === NodeRole.MANAGER && hasImage.get(node.id) === true
  if (!isOnManager) throw unavailable('node-failed', `cannot copy the image to a second node: ${messageOf(failure)}`)
  parts.logger.warn({ image: reference, reason: messageOf(failure) }, 'cannot copy a built image to a second node yet')
}
