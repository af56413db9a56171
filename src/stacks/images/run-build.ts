/** Runs one build of a release on this node. */
import { toBuiltTag } from '../../shared/base/built-images.ts'
import { dataLoss, failedPrecondition, hasCode, permissionDenied } from '../../shared/base/errors.ts'
import type { BuildReporter, BuildRequest } from '../../engine/build/index.ts'
import { Printer } from '../../engine/build/printer.ts'
import type { Checkouts } from '../file-trees/index.ts'
import type { BuildOrder } from '../../shared/peer/calls/builds.ts'
import type { ImageParts } from './parts.ts'
import { formatMebibytes, toHostConfig, watchLimits } from './limits.ts'
import { fetchImage, listBuiltTags, toScope } from './node-images.ts'
import type { RedactedOutput } from './output.ts'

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

export interface OrderedBuild {
  readonly order: BuildOrder
  readonly checkouts: Checkouts
  readonly output: RedactedOutput
  readonly signal: AbortSignal
}

/**
 * Builds and tags the image. The stages get tags too, by which the next build removes them.
 *
 * @throws failed-precondition `command-failed`; resource-exhausted `no-space`, `build-too-large`; deadline-exceeded
 * `build-timeout`; data-loss `object-damaged`; permission-denied `unknown-image`; the errors of the Dockerfile
 */
export async function runBuild(
  parts: ImageParts,
  run: OrderedBuild,
): Promise<{ digest: string; architecture: string }> {
  const { builder, images, clock, dataRoot } = parts
  const { order, output } = run
  using limits = watchLimits(clock, dataRoot, order.limits)
  const signal = AbortSignal.any([run.signal, limits.signal])
  const printer = new StagePrinter(output)
  try {
    const id = await builder.build(await toRequest(parts, run), printer, signal)
    const { targetDigest: digest, architecture } = images.resolve(id)
    await images.tag(id, toBuiltTag(order.name, digest))
    await tagStages(parts, order, 'cache', printer.stageImages)
    return { digest, architecture }
  } catch (error) {
    await tagStages(parts, order, 'failed', printer.stageImages)
    signal.throwIfAborted()
    if (!hasCode(error, 'command-failed')) throw error
    // Viewers and the targets of alerts get this message, and a command may contain a password.
    output.write(`${error.message}\n`)
    const { exitCode } = error.facts
    const message = `the last command in the build's log exited with status ${String(exitCode)}`
    const cause = `the build may have exceeded its ${formatMebibytes(order.limits.memoryBytes)} of memory`
    throw failedPrecondition('command-failed', exitCode === KILLED ? `${message}; ${cause}` : message)
  }
}

async function toRequest(parts: ImageParts, { order, checkouts, output }: OrderedBuild): Promise<BuildRequest> {
  const { stack, context, dockerfile, secrets, bases } = order
  const files = parts.store.of(order.uploadScope ?? stack)
  if (!(await files.has(context))) throw dataLoss('object-damaged', "the node lacks some of the project's files")
  // A base image can have ONBUILD instructions.
  const mayRun = /^\s*RUN\b/im.test(dockerfile) || Object.keys(bases).length > 0
  return {
    context: {
      dockerfile: async () => dockerfile,
      // Shipped files have another name in each version, and would push out the contexts that are used again.
      key: mayRun ? order.name : '',
      receive: (folder, _paths, signal) => checkouts.write(files, context, folder, signal).then(() => context),
    },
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
    container: toHostConfig(
      order,
      mayRun && !order.noNetwork ? await parts.isolatedNetwork() : 'none',
    ),
    allowsHostNetwork: false,
    credentials: async () => ({}),
    secret: async (id) => (Object.hasOwn(secrets, id) ? Buffer.from(secrets[id] ?? '', 'base64') : undefined),
    sshAgent: async () => undefined,
    confinement: {
      scope: toScope(stack, order.isOfDeployer),
      onlyPublicDownloads: order.isOfDeployer,
      findImage(name, { platform, signal }) {
        const source = Object.hasOwn(bases, name) ? bases[name] : undefined
        if (source === undefined)
          throw permissionDenied('unknown-image', `the image ${name} must be named in the Dockerfile itself`)
        output.write(` ---> Using ${source.reference}\n`)
        return fetchImage(parts, source, { ...(platform && { platform }), ...(signal && { signal }) })
      },
    },
  }
}

/**
 * Replaces the tags of the earlier build's stages. This removes the steps that only that build had. A failed build keeps
 * the stages of the last good one. Never rejects.
 */
async function tagStages({ images }: ImageParts, order: BuildOrder, kind: 'cache' | 'failed', ids: readonly string[]) {
  const toPrefix = (each: string): string => `${order.name}:${each}-${order.isOfDeployer ? 'deployer' : 'admin'}-`
  const tags = new Map(ids.map((id) => [toPrefix(kind) + id.slice(7, 19), id]))
  const isReplaced = (tag: string): boolean =>
    !tags.has(tag) && [kind, 'failed'].some((each) => tag.startsWith(toPrefix(each)))
  for (const [tag, id] of tags) await images.tag(id, tag).catch(() => undefined)
  for (const tag of listBuiltTags(images).filter(isReplaced))
    await images.remove(tag, { force: false, prune: true }).catch(() => undefined)
}
