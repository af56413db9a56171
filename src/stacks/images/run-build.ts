/** Runs one build of a release on this node. */
import { bestEffort } from '../../shared/base/best-effort.ts'
import { toBuiltTag } from '../../shared/releases/built-images.ts'
import { failedPrecondition, hasCode } from '../../shared/base/errors.ts'
import type { BuildReporter, BuildRequest } from '../../engine/build/index.ts'
import { Printer } from '../../engine/build/printer.ts'
import type { BuildEvent, BuildOrder } from '../../shared/peer/calls/builds.ts'
import { parseRestriction, withRestriction } from '../../shared/causes/restrictions.ts'
import { toImageVolumes } from '../../shared/service-spec/slot-volumes.ts'
import { formatMebibytes } from '../../shared/base/units.ts'
import type { ImageParts } from './parts.ts'
import { toHostConfig, watchLimits } from './limits.ts'
import { listBuiltTags, toScope } from './node-images.ts'
import type { RedactedOutput } from './output.ts'
import { OrderedInputs, type OrderedBuild } from './build-inputs.ts'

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
export async function runBuild(parts: ImageParts, run: OrderedBuild): Promise<NonNullable<BuildEvent['built']>> {
  const { builder, images, clock, dataRoot } = parts
  const { order, output } = run
  using limits = watchLimits(clock, dataRoot, order.limits)
  const signal = AbortSignal.any([run.signal, limits.signal])
  const inputs = new OrderedInputs(parts, run)
  const printer = new StagePrinter(output)
  try {
    const id = await builder.build(await toRequest(parts, order, inputs), printer, signal)
    const { targetDigest: digest, architecture, config } = images.resolve(id)
    await images.tag(id, toBuiltTag(order.name, digest))
    await tagStages(parts, order, 'cache', printer.stageImages)
    const volumes = toImageVolumes(Object.keys(config.Volumes ?? {}))
    return { digest, architecture, hasTriggers: inputs.hasTriggers, volumes }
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
  // Shipped files have another name in each version, and would push out the contexts that are used again.
  const files = await inputs.openFiles(mayRun ? order.name : '', { tree: context, paths })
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
