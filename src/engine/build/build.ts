/** Runs one build: from its Dockerfile to the tagged image. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { Allowance } from '../../shared/base/allowance.ts'
import { EssaimError, invalidArgument, messageOf } from '../../shared/base/errors.ts'
import { allOrNone } from '../../shared/base/lifecycle.ts'
import type { AuthConfig, ImageConfig, OciPlatform } from '../../shared/api-types/images.ts'
import {
  BuildArguments,
  contextPaths,
  expandWord,
  instructionAllowance,
  neededImages,
  neededStages,
  parseDockerfile,
  parseTriggers,
  stageNamed,
  findTarget,
  type Dockerfile,
  type Instruction,
  type Stage,
} from '../../runtime/dockerfile/index.ts'
import { familiarString, parseReference, withDefaultTag, type ImageTree } from '../../runtime/image/index.ts'
import { machinePlatform, parsePlatform } from '../../runtime/image/platform.ts'
import { receiveContext, type BuildContext } from './context.ts'
import type { BuildRequest } from './contract.ts'
import { StageRun } from './stage.ts'
import type { BuildParts, BuildRun, BuildServices } from './parts.ts'

/** Docker adds this variable to images without a PATH. */
const DEFAULT_PATH = 'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'

/** Stages beyond this number wait. Commands often wait for downloads, so more stages than cores are useful. */
const MAX_STAGES_AT_ONCE = 8

/**
 * Memory limit for the image configs of one build. Each step is an image with the whole config and history so far.
 * The limit is enough for 600 usual steps in a row.
 */
const MAX_CONFIG_BYTES = 128 << 20

interface StageResult {
  readonly imageId: string
  readonly config: ImageConfig
  /** Id of the stage's base image. */
  readonly baseId?: string
}

/** A running stage. Its signal also aborts when another stage fails. */
interface Running extends Pick<BuildParts, 'reporter' | 'signal'> {
  readonly index: number
}

/** Builds the target stage and tags its image. @returns the image's id */
export async function runBuild(services: BuildServices, run: BuildRun): Promise<string> {
  const { request, signal, scratch } = run
  // Check platform and tags first, so that a bad one fails before any work is done.
  platformArguments(request.platform)
  const tags = request.tags.map((tag) => parseTag(tag))
  const openUrl: BuildParts['openUrl'] = (...download) => services.library.openUrl(...download)
  const context = await receiveContext({
    source: request.context,
    folder: join(scratch, 'context'),
    dockerfile: request.dockerfile,
    openUrl,
    caches: services.caches,
    scope: request.confinement?.scope,
    signal,
  })
  const dockerfile = readDockerfile(context.dockerfile, request.dockerfile)
  const target = findTarget(dockerfile.stages, request.target)
  const build = new Build(services, run, labelled(dockerfile, target, request.labels), context, openUrl)
  try {
    const id = await build.make(target)
    services.library.announceBuilt(id)
    for (const tag of tags) await services.library.tag(id, tag)
    // Release the build's images before reporting the id, because a client may remove the image as soon as it reads it.
    run.holds.clear()
    await run.reporter.stageBuilt(id)
    await run.reporter.built(id)
    for (const tag of tags) await run.reporter.tagged(tag)
    return id
  } finally {
    build.close()
    context.close()
  }
}

function declareGlobals({ escape, globals }: Dockerfile, known: BuildArguments): void {
  const work = instructionAllowance()
  for (const { name, value } of globals.flatMap(({ arguments: declared }) => declared))
    known.declareGlobal(
      name,
      value === undefined ? undefined : expandWord(value, escape, (other) => known.global(other), work),
    )
}

/**
 * Returns the images that a build needs, by their names in the Dockerfile.
 *
 * @param platform that of the node that builds, such as `linux/arm64`
 * @throws invalid-argument `bad-dockerfile`, `no-such-target`
 */
export function listSourceImages(
  text: string,
  { target, args, platform }: { target: string; args: Readonly<Record<string, string>>; platform: string },
): readonly string[] {
  const dockerfile = parseDockerfile(text)
  const machine = parsePlatform(platform, machinePlatform(process.arch))
  const known = new BuildArguments({ given: args, platform: platformArguments('', machine) })
  declareGlobals(dockerfile, known)
  return neededImages(dockerfile, findTarget(dockerfile.stages, target), (name) => known.global(name))
}

function parseTag(text: string): string {
  const reference = withDefaultTag(parseReference(text))
  if (reference.digest !== undefined) throw invalidArgument('bad-reference', 'build tag cannot contain a digest')
  return familiarString(reference)
}

/** Parses the Dockerfile. Errors name the file if it is not called `Dockerfile`. */
function readDockerfile(text: string, name: string): Dockerfile {
  try {
    return parseDockerfile(text)
  } catch (cause) {
    if (name === 'Dockerfile' || name.startsWith('.dockerfile.')) throw cause
    throw invalidArgument('bad-dockerfile', `failed to parse ${name}: ${messageOf(cause)}`, {
      cause,
      ...(cause instanceof EssaimError ? { facts: cause.facts } : {}),
    })
  }
}

/** Adds the labels of `--label` as a LABEL instruction at the end of the target stage. */
function labelled(dockerfile: Dockerfile, target: number, labels: Readonly<Record<string, string>>): Dockerfile {
  const literal = (text: string): string =>
    text.replaceAll(/[^\w.:/@,-]/g, (character) => `${dockerfile.escape}${character}`)
  const added = Object.entries(labels)
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([name, value]): Instruction => ({
      is: 'LABEL',
      pairs: [[literal(name), literal(value)]],
      line: 0,
      shown: `LABEL ${name}=${value}`,
    }))
  return {
    ...dockerfile,
    stages: dockerfile.stages.map((stage, index) =>
      index === target ? { ...stage, instructions: [...stage.instructions, ...added] } : stage,
    ),
  }
}

class Build {
  readonly #parts: BuildParts
  readonly #dockerfile: Dockerfile
  readonly #arguments: BuildArguments
  readonly #context: BuildContext
  /** Folder with the files of the context that the Dockerfile names. */
  #namedFiles: string | undefined
  /** Folder with the whole context. */
  #allFiles: Promise<string> | undefined
  readonly #scratch: string
  /** Index of the stage whose image is the result. */
  #target = 0
  /** The stages that have started, by index. */
  readonly #results = new Map<number, Promise<StageResult>>()
  /** Base images by platform and name. Stages with the same base share one pull. */
  readonly #images = new Map<string, Promise<StageResult>>()
  readonly #trees = new Map<string, Promise<ImageTree>>()
  readonly #configs = new Allowance(MAX_CONFIG_BYTES, () =>
    invalidArgument('build-too-large', 'the build has too many steps for the size of their configs and histories'),
  )

  constructor(
    services: BuildServices,
    { request, reporter, signal, holds, scratch }: BuildRun,
    dockerfile: Dockerfile,
    context: BuildContext,
    openUrl: BuildParts['openUrl'],
  ) {
    this.#dockerfile = dockerfile
    this.#context = context
    this.#scratch = scratch
    this.#arguments = new BuildArguments({ given: request.arguments, platform: platformArguments(request.platform) })
    this.#parts = { ...services, request, signal, holds, openUrl, reporter }
  }

  async make(target: number): Promise<string> {
    this.#target = target
    const { reporter } = this.#parts
    for (const text of this.#dockerfile.gaps) await reporter.emptyContinuation(text)
    const { globals } = this.#dockerfile
    declareGlobals(this.#dockerfile, this.#arguments)
    const needed = this.#parts.request.allStages
      ? Array.from({ length: target + 1 }, (_, index) => index)
      : neededStages(this.#dockerfile, target, (name) => this.#arguments.global(name))
    reporter.expect(globals, '')
    for (const index of needed) this.#expect(index)
    for (const step of globals) await reporter.begin(step)
    const paths = contextPaths(needed.flatMap((index) => this.#dockerfile.stages[index]?.instructions ?? []))
    if (paths === undefined) await this.#wholeContext()
    else if (paths.length > 0) this.#namedFiles = await this.#context.files(paths)
    // Stages start in order and wait only for earlier ones, so the limit cannot cause a deadlock.
    const atOnce = Math.min(reporter.stagesAtOnce, MAX_STAGES_AT_ONCE)
    await allOrNone(needed, this.#parts.signal, (index, signal) => this.#result(index, signal), atOnce)
    const { imageId, baseId = '' } = await this.#result(target, this.#parts.signal)
    if (imageId === '') throw invalidArgument('no-image', 'No image was generated. Is your Dockerfile empty?')
    const unused = this.#arguments.unused()
    if (unused.length > 0) await reporter.warn(`One or more build-args [${unused.join(' ')}] were not consumed`)
    const { request, images, holds, signal } = this.#parts
    if (request.squash !== true) return imageId
    const squashed = await images.squash(imageId, baseId, signal)
    holds.add(squashed)
    return squashed
  }

  close(): void {
    for (const tree of this.#trees.values()) void tree.then((opened) => opened.close()).catch(() => undefined)
    this.#trees.clear()
  }

  #expect(index: number): void {
    const { stages } = this.#dockerfile
    const stage = stages[index]
    if (stage !== undefined)
      this.#parts.reporter.expect(
        [stage.from, ...stage.instructions],
        stages.length === 1 ? '' : stage.from.name || `stage-${index}`,
      )
  }

  /** Returns the result of a stage. Runs the stage if it has not started. */
  #result(index: number, signal: AbortSignal): Promise<StageResult> {
    const result =
      this.#results.get(index) ?? this.#parts.reporter.stage((reporter) => this.#stage({ index, reporter, signal }))
    this.#results.set(index, result)
    return result
  }

  async #stage(running: Running): Promise<StageResult> {
    const { index, reporter, signal } = running
    const stage = this.#dockerfile.stages[index]
    assert(stage !== undefined)
    await reporter.begin(stage.from)
    const base = await this.#base(stage, running)
    const run = new StageRun(
      {
        ...this.#parts,
        reporter,
        signal,
        escape: this.#dockerfile.escape,
        arguments: this.#arguments.forStage(),
        treeOf: (from, forContainer) => this.#treeOf(from, running, forContainer ?? false),
        scratch: this.#scratch,
        configs: this.#configs,
      },
      base,
    )
    await this.#runTriggers(run, running)
    await reporter.done(run.imageId)
    for (const instruction of stage.instructions) {
      await reporter.begin(instruction)
      await run.execute(instruction)
      await reporter.done(run.imageId)
    }
    // For the target stage, `runBuild` calls `stageBuilt`, after the image has its tags.
    if (run.imageId !== '' && index !== this.#target) await reporter.stageBuilt(run.imageId)
    return { imageId: run.imageId, config: run.config, baseId: base.imageId }
  }

  /** Runs the ONBUILD instructions of the base image. */
  async #runTriggers(run: StageRun, { reporter }: Running): Promise<void> {
    const triggers = run.dropTriggers()
    if (triggers.length === 0) return
    await reporter.triggers(triggers.length)
    const instructions = parseTriggers(triggers)
    if (contextPaths(instructions)?.length !== 0) await this.#wholeContext()
    for (const instruction of instructions) await run.execute(instruction)
  }

  /** Fetches the whole context. ONBUILD instructions may need files that the Dockerfile does not name. */
  #wholeContext(): Promise<string> {
    return (this.#allFiles ??= this.#context.files())
  }

  async #base({ from }: Stage, running: Running): Promise<StageResult & { readonly platform: OciPlatform }> {
    const { escape, stages } = this.#dockerfile
    const expand = (word: string): string => expandWord(word, escape, (name) => this.#arguments.global(name))
    const name = expand(from.base)
    const machine = machinePlatform(process.arch)
    const asked = expand(from.platform) || this.#parts.request.platform
    const platform = asked === '' ? machine : parsePlatform(asked, machine)
    if (name === '') throw invalidArgument('no-base', `base name (${from.base}) should not be blank`)
    const earlier = stageNamed(stages, name, running.index, false)
    if (earlier !== undefined) return { ...(await this.#result(earlier, running.signal)), platform }
    if (name === 'scratch') return { imageId: '', config: { Env: [DEFAULT_PATH] }, platform }
    const { imageId, config } = await this.#image(name, asked, running)
    const env = config.Env ?? []
    return {
      imageId,
      config: env.some((entry) => entry.startsWith('PATH=')) ? config : { ...config, Env: [...env, DEFAULT_PATH] },
      platform,
    }
  }

  #image(name: string, platform: string, running: Running): Promise<StageResult> {
    const key = `${platform} ${name}`
    const image = this.#images.get(key) ?? this.#fetch(name, platform, running)
    this.#images.set(key, image)
    return image
  }

  async #fetch(name: string, platform: string, { reporter, signal }: Running): Promise<StageResult> {
    const { library, request, holds } = this.#parts
    let writing = 0
    const ensure = request.confinement?.findImage ?? library.ensure.bind(library)
    const image = await ensure(name, {
      policy: request.pull ? 'always' : 'missing',
      auth: await credentialsFor(name, request.credentials, signal),
      signal,
      // If the client reads slowly, skip progress figures. Never skip a message with a new status.
      progress: (message) => {
        if (writing > 0 && message.progressDetail?.current !== undefined) return
        writing += 1
        void reporter.transfer(message).finally(() => (writing -= 1))
      },
      ...(platform === '' ? {} : { platform }),
    })
    holds.add(image.id)
    return { imageId: image.id, config: image.config }
  }

  /** Returns the folder from which an instruction reads: the context, another stage or an image. */
  async #treeOf(from: string, running: Running, forContainer: boolean): Promise<string> {
    if (from === '') {
      const folder = await (this.#allFiles ?? this.#namedFiles ?? this.#wholeContext())
      if (forContainer) this.#context.expose(folder)
      return folder
    }
    const earlier = stageNamed(this.#dockerfile.stages, from, running.index, true)
    if (earlier !== undefined && !this.#results.has(earlier)) {
      // Only an ONBUILD instruction names this stage, so it was not among the needed stages.
      await this.#wholeContext()
      if (!this.#results.has(earlier)) this.#expect(earlier)
    }
    const { imageId } = await (earlier === undefined
      ? this.#sourceImage(from, running)
      : this.#result(earlier, running.signal))
    const { images } = this.#parts
    const remapped = forContainer && images.remapped
    const key = remapped ? `${imageId} for containers` : imageId
    const tree =
      this.#trees.get(key) ?? (remapped ? images.openForContainer(imageId) : images.openImage(imageId, false))
    this.#trees.set(key, tree)
    return (await tree).folder
  }

  async #sourceImage(name: string, running: Running): Promise<StageResult> {
    try {
      return await this.#image(name, this.#parts.request.platform, running)
    } catch (cause) {
      running.signal.throwIfAborted()
      throw invalidArgument('bad-source', `invalid from flag value ${name}: ${messageOf(cause)}`, { cause })
    }
  }
}

/**
 * Returns the ARGs that every Dockerfile may use. Source: Dockerfile reference, "Automatic platform ARGs in the global
 * scope".
 */
function platformArguments(asked: string, machine = machinePlatform(process.arch)): Readonly<Record<string, string>> {
  const of = (
    prefix: string,
    { os, architecture, variant = '' }: OciPlatform,
  ): readonly (readonly [string, string])[] => [
    [`${prefix}PLATFORM`, [os, architecture, ...(variant === '' ? [] : [variant])].join('/')],
    [`${prefix}OS`, os],
    [`${prefix}ARCH`, architecture],
    [`${prefix}VARIANT`, variant],
  ]
  return Object.fromEntries([
    ...of('BUILD', machine),
    ...of('TARGET', asked === '' ? machine : parsePlatform(asked, machine)),
  ])
}

async function credentialsFor(
  image: string,
  credentials: BuildRequest['credentials'],
  signal: AbortSignal,
): Promise<AuthConfig> {
  let domain: string
  try {
    domain = parseReference(image).domain
  } catch {
    // An image id has no registry. An invalid name is refused later.
    return {}
  }
  return await credentials(domain, signal)
}
