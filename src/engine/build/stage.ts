/** Executes the instructions of one stage. Each changes the current image. */
import { closeSync } from 'node:fs'
import { Readable } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import type { ImageConfig, OciPlatform } from '../../shared/api-types/images.ts'
import {
  configure,
  configures,
  DEFAULT_SHELL,
  expandDocument,
  expandWord,
  instructionAllowance,
  type ConfigInstruction,
  type CopyAction,
  type ArgumentDeclaration,
  type Instruction,
  type Pair,
  type VariableLookup,
} from '../../shared/dockerfile/index.ts'
import { signalNumber } from '../../runtime/container/index.ts'
import type { BuildStep } from '../../runtime/image/index.ts'
import type { LayerSource } from '../../runtime/image/new-layer.ts'
import type { LoopbackAccess } from '../../runtime/registry/index.ts'
import type { BuildRequest } from './contract.ts'
import { planCopy, type OpenTree } from './copy-step.ts'
import { openDestination } from '../../runtime/copy-jobs/index.ts'
import { resolveOwner } from './owner.ts'
import type { StageParts } from './parts.ts'
import { mayUseHostNetwork, planRun, type RunInstruction } from './run-step.ts'

/** Docker adds this variable to images without a PATH. */
const DEFAULT_PATH = 'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'

/** Memory for a build argument in one stage, besides its value. */
const ARGUMENT_BYTES = 100

/** The state that a stage starts from and passes on. */
export interface StageState {
  /** '' if there is no image yet. */
  readonly imageId: string
  readonly config: ImageConfig
  /** The build arguments of an earlier stage. An image has none. */
  readonly declared?: readonly Pair[]
  /** False if the image does not have this config. */
  readonly isSaved?: boolean
}

const variablesOf = ({ Env }: ImageConfig): ReadonlyMap<string, string> =>
  new Map(Env?.map((entry) => entry.split(/=(.*)/s, 2) as [string, string]))

export class StageRun {
  readonly #context: StageParts
  /** The build arguments that have a value. If an ARG and an ENV have the same name, the later instruction wins. */
  readonly #declared: Map<string, string>
  readonly #platform: OciPlatform
  #imageId: string
  #config: ImageConfig
  #isSaved: boolean
  #author = ''
  #commandSet = false
  /** Set after the first step that is not in the cache: no later step can be there. */
  #cacheEnded: boolean

  constructor(
    context: StageParts,
    { imageId, config, declared = [], isSaved = imageId !== '' }: StageState,
    platform: OciPlatform,
  ) {
    this.#context = context
    this.#imageId = imageId
    this.#config = variablesOf(config).has('PATH') ? config : { ...config, Env: [...(config.Env ?? []), DEFAULT_PATH] }
    const variables = variablesOf(this.#config)
    context.configs.spend(ARGUMENT_BYTES * declared.length)
    this.#declared = new Map(declared.filter(([name]) => !variables.has(name)))
    this.#isSaved = isSaved && this.#config === config && !config.OnBuild?.length
    this.#platform = platform
    this.#cacheEnded = context.request.noCache
  }

  /** Id of the current image. '' if there is none yet. */
  get imageId(): string {
    return this.#imageId
  }

  get result(): Required<StageState> {
    const declared = [...this.#declared].sort(([a], [b]) => (a < b ? -1 : 1))
    return { imageId: this.#imageId, config: this.#config, declared, isSaved: this.#isSaved }
  }

  /** Makes sure that an image has the stage's config, even if no instruction has made one. */
  async save(): Promise<void> {
    if (this.#isSaved) return
    const step = this.#step(' FROM')
    if (!(await this.#isCached(step))) await this.#addImage(step)
  }

  /** Removes the ONBUILD instructions, so that the next image does not inherit them, and returns them. */
  dropTriggers(): readonly string[] {
    const { OnBuild, ...rest } = this.#config
    this.#config = rest
    return OnBuild ?? []
  }

  async execute(instruction: Instruction): Promise<void> {
    // Yield to the event loop. Cached steps do no I/O, so many of them in a row would block all other work.
    await setImmediate()
    this.#context.signal.throwIfAborted()
    if (instruction.is === 'RUN') await this.#run(instruction)
    else if (instruction.is === 'COPY' || instruction.is === 'ADD') await this.#copy(instruction)
    else if (configures(instruction)) await this.#configure(instruction)
  }

  get #lookup(): VariableLookup {
    const variables = variablesOf(this.#config)
    return (name) => this.#declared.get(name) ?? variables.get(name)
  }

  /** Returns the function that expands the words of one instruction. */
  #expander(): (word: string) => string {
    const lookup = this.#lookup
    const work = instructionAllowance()
    return (word) => expandWord(word, this.#context.escape, lookup, work)
  }

  /** @param comment describes a step without a shell command, as in Docker's image history */
  #step(comment: string, config = this.#config): BuildStep {
    const shell = config.Shell?.length ? config.Shell : DEFAULT_SHELL
    return this.#bareStep(`${shell.join(' ')} #(nop) ${comment}`, config)
  }

  #bareStep(createdBy: string, config = this.#config): BuildStep {
    const scope = this.#context.request.confinement?.scope
    return { parentId: this.#imageId, config, createdBy, author: this.#author, platform: this.#platform, scope }
  }

  /** Returns whether the step is in the cache. If so, its image becomes the current one. */
  async #isCached(step: BuildStep): Promise<boolean> {
    if (this.#cacheEnded) return false
    const found = await this.#context.images.findStep(step, this.#context.request.cacheFrom)
    if (found === undefined) {
      this.#cacheEnded = true
      return false
    }
    await this.#context.reporter.cached()
    this.#setImage(found, step)
    return true
  }

  #setImage(imageId: string, step: BuildStep): void {
    this.#context.holds.add(imageId)
    this.#imageId = imageId
    this.#config = step.config
    this.#isSaved = true
  }

  async #configure(instruction: ConfigInstruction): Promise<void> {
    const { escape } = this.#context
    if (instruction.is === 'ARG') this.#declare(instruction.arguments)
    if (instruction.is === 'CMD') this.#commandSet = true
    if (instruction.is === 'MAINTAINER') this.#author = instruction.text
    const {
      config,
      comment,
      variables = [],
    } = configure(this.#config, instruction, {
      escape,
      lookup: this.#lookup,
      commandSet: this.#commandSet,
    })
    for (const name of variables) this.#declared.delete(name)
    if (instruction.is === 'STOPSIGNAL') signalNumber(config.StopSignal ?? '')
    const step = this.#step(instruction.is === 'WORKDIR' ? comment : ` ${comment}`, config)
    if (await this.#isCached(step)) return
    if (instruction.is === 'WORKDIR') {
      await this.#addLayer(step, async (openTree) => {
        const tree = await openTree()
        const owner = await resolveOwner(tree.directory, config.User ?? '', this.#context.reporter)
        closeSync(openDestination(tree.directory, config.WorkingDir ?? '/', { instruction: 'WORKDIR', owner }))
        return tree.changes()
      })
    } else await this.#addImage(step)
  }

  /** Declares build arguments. Each may use those before it. */
  #declare(declarations: readonly ArgumentDeclaration[]): void {
    const expand = this.#expander()
    for (const declaration of declarations) {
      const value = this.#context.arguments.declare(declaration, expand)
      if (value === undefined) continue
      this.#context.configs.spend(ARGUMENT_BYTES + value.length)
      this.#declared.set(declaration.name, value)
    }
  }

  async #addImage(step: BuildStep, layer?: LayerSource): Promise<void> {
    const { images, configs, signal } = this.#context
    this.#setImage(await images.addStep(step, layer, signal), step)
    configs.spend(images.configBytes(this.#imageId))
  }

  /** Makes the next image, with the layer that `change` returns. */
  async #addLayer(step: BuildStep, change: (openTree: OpenTree) => Promise<LayerSource>): Promise<void> {
    const { images, signal } = this.#context
    using opened = new DisposableStack()
    const layer = await change(async (mapping) =>
      opened.adopt(await images.openImage(this.#imageId, true, mapping), (tree) => tree.close()),
    )
    if (layer instanceof Readable) opened.defer(() => layer.destroy())
    signal.throwIfAborted()
    await this.#addImage(step, layer)
  }

  async #copy(action: CopyAction): Promise<void> {
    const lookup = this.#lookup
    const work = instructionAllowance()
    const { comment, inputs, apply } = await planCopy(action, this.#config.WorkingDir ?? '/', {
      ...this.#context,
      expand: this.#expander(),
      expandDocument: (text) => expandDocument(text, lookup, work),
      loopback: loopbackAccessOf(this.#context.request),
    })
    const step = { ...this.#step(comment), inputs }
    if (!(await this.#isCached(step))) await this.#addLayer(step, apply)
  }

  async #run(instruction: RunInstruction): Promise<void> {
    // After `FROM scratch`, a mount can bring the program.
    if (this.#imageId === '') await this.save()
    const scope = { ...this.result, lookup: this.#lookup, expand: this.#expander() }
    const { createdBy, inputs, apply } = await planRun(instruction, scope, this.#context)
    const step = { ...this.#bareStep(createdBy), inputs }
    if (!(await this.#isCached(step))) await apply(this.#imageId, (changes) => this.#addImage(step, changes))
  }
}

function loopbackAccessOf(request: BuildRequest): LoopbackAccess {
  if (request.confinement?.onlyPublicDownloads === true) return { nodeAddresses: request.confinement.nodeAddresses }
  return mayUseHostNetwork(request) ? 'if-named' : 'never'
}
