/** Runs one build of a release on this node. */
import { bestEffort } from '../../shared/base/best-effort.ts'
import { toBuiltTag } from '../../shared/releases/built-images.ts'
import { failedPrecondition, hasCode } from '../../shared/base/errors.ts'
import type { BuildReporter, BuildRequest, LayerSteps } from '../../engine/build/index.ts'
import { Printer } from '../../engine/build/printer.ts'
import type { BuildEvent, BuildOrder } from '../../shared/peer/calls/builds.ts'
import { parseRestriction, withRestriction } from '../../shared/causes/restrictions.ts'
import { toImageVolumes } from '../../shared/service-spec/slot-volumes.ts'
import { formatMebibytes } from '../../shared/base/units.ts'
import type { ImageParts } from './parts.ts'
import { toHostConfig, watchLimits } from './limits.ts'
import { packMountedTree } from './mounted-files.ts'
import { listBuiltTags, toScope } from './node-images.ts'
import type { RedactedOutput } from './output.ts'
import { OrderedInputs, type OrderedBuild } from './build-inputs.ts'

type BuiltImage = NonNullable<BuildEvent['built']>

/** The exit code of a command that the kernel has killed. */
const KILLED = 137

/** Prints the steps, and notes the last image of each stage. */
class StagePrinter extends Printer {
  readonly #stages: string[][] = []

  constructor(output: RedactedOutput) {
    super(async ({ stream }) => output.write(stream ?? ''))
  }

  /** A stage's first image is its base, which is no result of this build. */
  get stageImages(): readonly string[] {
    const results = this.#stages.map(([_base, ...steps]) => steps.at(-1) ?? '')
    return [...new Set(results)].filter((id) => id !== '')
  }

  override stage<T>(run: (reporter: BuildReporter) => Promise<T>): Promise<T> {
    this.#stages.push([])
    return super.stage(run)
  }

  override done(imageId: string): Promise<void> {
    this.#stages.at(-1)?.push(imageId)
    return super.done(imageId)
  }

  // The ids of containers mean nothing on another machine.
  override async commandStarts(): Promise<void> {}
  override async removed(): Promise<void> {}
}

/**
 * Builds and tags the image. The stages get tags too, by which the next build removes them.
 *
 * @throws failed-precondition `command-failed`, `context-incomplete`, `files-missing`; resource-exhausted `no-space`,
 * `build-too-large`; deadline-exceeded `build-timeout`; data-loss `object-damaged`; permission-denied `unknown-image`;
 * the errors of the Dockerfile
 */
export async function runBuild(parts: ImageParts, run: OrderedBuild): Promise<BuiltImage> {
  const { order } = run
  using limits = watchLimits(parts.clock, parts.dataRoot, order.limits)
  const limited = { ...run, signal: AbortSignal.any([run.signal, limits.signal]) }
  return await (order.mountedBy === undefined
    ? runDockerfile(parts, limited)
    : packFiles(parts, limited, order.mountedBy))
}

async function packFiles(
  { builder, images, store, clock }: ImageParts,
  { order, signal }: OrderedBuild,
  service: string,
) {
  const mounted = { files: store.of(order.uploadScope), tree: order.context, service, nowMs: clock.wallMs() }
  const confinement = { scope: toScope(order.stack, order), isPreview: order.isPreview }
  const make = async (steps: LayerSteps): Promise<BuiltImage> => ({
    ...(await tagResult(images, order, await packMountedTree(steps, mounted))),
    hasTriggers: false,
  })
  return await builder.assemble(confinement, make, signal)
}

async function tagResult(images: ImageParts['images'], { name }: BuildOrder, id: string) {
  const { targetDigest: digest, architecture, config } = images.resolve(id)
  await images.tag(id, toBuiltTag(name, digest))
  return { digest, architecture, volumes: toImageVolumes(Object.keys(config.Volumes ?? {})) }
}

async function runDockerfile(parts: ImageParts, run: OrderedBuild): Promise<BuiltImage> {
  const { builder, images } = parts
  const { order, output, signal } = run
  const inputs = new OrderedInputs(parts, run)
  const printer = new StagePrinter(output)
  try {
    const id = await builder.build(await toRequest(parts, order, inputs), printer, signal)
    const result = await tagResult(images, order, id)
    await tagStages(parts, order, 'cache', printer.stageImages)
    return { ...result, hasTriggers: inputs.hasTriggers }
  } catch (error) {
    await tagStages(parts, order, 'failed', printer.stageImages)
    signal.throwIfAborted()
    if (!hasCode(error, 'command-failed')) throw error
    // Viewers and the targets of alerts get this message, and a command may contain a password.
    output.write(`${error.message}\n`)
    const { exitCode } = error.facts
    const message = `the last command in the build's log exited with status ${String(exitCode)}`
    const cause = `the build may have exceeded its ${formatMebibytes(order.limits.memoryBytes)} of memory`
    const refused = parseRestriction({ ...error.facts, stack: order.stack })
    throw failedPrecondition(
      'command-failed',
      exitCode === KILLED ? `${message}; ${cause}` : withRestriction(message, refused),
    )
  }
}

async function toRequest(parts: ImageParts, order: BuildOrder, inputs: OrderedInputs): Promise<BuildRequest> {
  const { stack, context, paths, dockerfile, secrets, bases } = order
  // A base image can have ONBUILD instructions.
  const mayRun = /^\s*RUN\b/im.test(dockerfile) || Object.keys(bases).length > 0
  const files = await inputs.openFiles(order.name, { tree: context, paths })
  return {
    context: { ...files, dockerfile: async () => dockerfile },
    contexts: await inputs.openNamed(),
    dockerfile: 'Dockerfile',
    tags: [],
    target: order.target,
    arguments: order.args,
    labels: order.labels,
    cacheFrom: [],
    noCache: order.noCache,
    pull: false,
    remove: true,
    forceRemove: true,
    platform: '',
    container: toHostConfig(order, mayRun && !order.noNetwork ? await parts.isolatedNetwork() : 'none'),
    allowsHostNetwork: false,
    credentials: async () => ({}),
    secret: async (id) => (Object.hasOwn(secrets, id) ? Buffer.from(secrets[id] ?? '', 'base64') : undefined),
    sshAgent: async () => undefined,
    confinement: {
      scope: toScope(stack, order),
      userNamespace: order.containment?.ownIds ? order.containment.stack : undefined,
      isPreview: order.isPreview,
      onlyPublicDownloads: order.isOfDeployer,
      nodeAddresses: order.nodeAddresses ?? [],
      blocked: order.containment,
      findImage: inputs.findImage,
    },
  }
}

/**
 * Replaces the tags of the earlier build's stages. This removes the steps that only that build had. A failed build
 * keeps the stages of the last good one. Never rejects.
 */
async function tagStages({ images }: ImageParts, order: BuildOrder, kind: 'cache' | 'failed', ids: readonly string[]) {
  const role = order.isOfDeployer && order.isOfAdmin !== true ? 'deployer' : 'admin'
  const toPrefix = (each: string): string => `${order.name}:${each}-${role}-`
  const tags = new Map(ids.map((id) => [toPrefix(kind) + id.slice(7, 19), id]))
  const isReplaced = (tag: string): boolean =>
    !tags.has(tag) && [kind, 'failed'].some((each) => tag.startsWith(toPrefix(each)))
  for (const [tag, id] of tags) await bestEffort('tag a built image', () => images.tag(id, tag))
  for (const tag of listBuiltTags(images).filter(isReplaced))
    await bestEffort('remove a replaced image', () => images.remove(tag, { force: false, prune: true }))
}
