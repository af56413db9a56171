/** Decides what the names in `FROM` and `--from` mean, and finds the stages, images and files that a target needs. */
import { splitCleanPath } from '../base/clean-path.ts'
import { familiar } from '../syntax/image-reference.ts'
import { BuildArguments, type ArgumentValues } from './arguments.ts'
import { expandWord, instructionAllowance } from './expand.ts'
import type { Instruction } from './instructions.ts'
import { KnownVariables } from './known-variables.ts'
import { errorAtLine } from './lines.ts'
import { readMountFields } from './mount.ts'
import { findTarget, parseDockerfile, parseTriggers, stageNamed, type Dockerfile, type Stage } from './stages.ts'

/** The name of the build's own context, as opposed to the named contexts. */
export const MAIN_CONTEXT = ''

/** The source that a name in `FROM` or `--from` refers to. */
export type FileOrigin =
  | { readonly kind: 'scratch' }
  | { readonly kind: 'stage'; readonly index: number }
  | { readonly kind: 'image' | 'context'; readonly name: string }

export interface PlanOptions extends Omit<ArgumentValues, 'targetStage'> {
  /** Name of the stage to build. '' for the last one. */
  readonly target: string
  /** Names of the named contexts. Each replaces the stage or image of that name. */
  readonly contexts: readonly string[]
}

/** The inputs that a build reads. The ONBUILD instructions of its base images may read more. */
export interface BuildInputs {
  /** Names as in the Dockerfile, with their variables expanded. */
  readonly images: readonly string[]
  /** The named contexts that are used. */
  readonly contexts: readonly string[]
  /** The paths and patterns that are read from the main context. Undefined if any file may be read. */
  readonly paths: readonly string[] | undefined
  /** The same for a context by its name. */
  pathsIn(context: string): readonly string[] | undefined
}

/** Returns the form in which two names of a context or image are compared: `docker.io/library/a:latest` is `a`. */
export const toContextName = (name: string): string => familiar(name).replace(/:latest$/, '')

export class BuildPlan implements BuildInputs {
  readonly arguments: BuildArguments
  /** Index of the stage whose image is the result. */
  readonly target: number
  /** All stages. A stage that a context replaces has no instructions. */
  readonly stages: readonly Stage[]
  readonly #dockerfile: Dockerfile
  /** The given names, by `toContextName`. */
  readonly #contextNames: ReadonlyMap<string, string>
  readonly #work = instructionAllowance()
  readonly #variableWork = instructionAllowance()
  readonly #needed = new Set<number>()
  /** The stages whose ONBUILD instructions run. */
  readonly #triggered = new Set<number>()
  readonly #images = new Set<string>()
  /** For each context, the paths that are read. An unknown path counts as the root. */
  readonly #paths = new Map<string, Set<string>>()
  readonly #cleanPaths = new Map<string, readonly string[] | undefined>()
  #hasUnknownReads = false

  /** @throws invalid-argument `no-such-target`, `bad-dockerfile`, `bad-substitution` */
  constructor(dockerfile: Dockerfile, options: PlanOptions) {
    const { stages } = dockerfile
    this.#dockerfile = dockerfile
    this.#contextNames = new Map(options.contexts.map((name) => [toContextName(name), name]))
    this.stages = stages.map((stage, index) => (this.#replacementOf(index) ? { ...stage, instructions: [] } : stage))
    this.target = findTarget(stages, options.target)
    this.arguments = new BuildArguments(dockerfile, { ...options, targetStage: stages[this.target]?.from.name ?? '' })
    this.#need(this.target)
  }

  /** Indexes of the stages that the target depends on, in order, with the target last. */
  get needed(): readonly number[] {
    return [...this.#needed].sort((a, b) => a - b)
  }

  get images(): readonly string[] {
    return [...this.#images]
  }

  get contexts(): readonly string[] {
    return [...this.#paths.keys()].filter((name) => name !== MAIN_CONTEXT)
  }

  get paths(): readonly string[] | undefined {
    return this.pathsIn(MAIN_CONTEXT)
  }

  pathsIn(context: string): readonly string[] | undefined {
    if (!this.#cleanPaths.has(context)) this.#cleanPaths.set(context, this.#listPaths(context))
    return this.#cleanPaths.get(context)
  }

  #listPaths(context: string): readonly string[] | undefined {
    const written = [...(this.#paths.get(context) ?? [])]
    if (this.#hasUnknownReads) return undefined
    const paths = new Set(written.map((path) => splitCleanPath(path).join('/')))
    return paths.has('') ? undefined : [...paths]
  }

  /** Expands a word of a FROM instruction. @throws invalid-argument `bad-substitution` */
  expand(word: string): string {
    return expandWord(word, this.#dockerfile.escape, this.arguments.global, this.#work)
  }

  /** Returns the base of a stage. @throws invalid-argument `bad-dockerfile`, `bad-substitution` */
  baseOf(index: number): FileOrigin {
    const replacement = this.#replacementOf(index)
    if (replacement !== undefined) return replacement
    const { base = '', line = 0 } = this.stages[index]?.from ?? {}
    const name = this.expand(base)
    if (name === '') throw errorAtLine(line, `base name (${base}) should not be blank`)
    return this.#resolve(name, stageNamed(this.stages, name, index, false))
  }

  /** Returns what `--from` means in a stage. '' is the main context. */
  originOf(from: string, index: number): FileOrigin {
    if (from === '') return { kind: 'context', name: MAIN_CONTEXT }
    return this.#resolve(from, stageNamed(this.stages, from, index, true))
  }

  #resolve(name: string, stage: number | undefined): FileOrigin {
    if (stage !== undefined) return this.#replacementOf(stage) ?? { kind: 'stage', index: stage }
    if (name === 'scratch') return { kind: 'scratch' }
    return this.#findContext(name) ?? { kind: 'image', name }
  }

  #replacementOf(stage: number): FileOrigin | undefined {
    return this.#findContext(this.#dockerfile.stages[stage]?.from.name ?? '')
  }

  #findContext(written: string): FileOrigin | undefined {
    const name = this.#contextNames.get(toContextName(written))
    return name === undefined || written === '' ? undefined : { kind: 'context', name }
  }

  #need(index: number): void {
    if (this.#needed.has(index)) return
    this.#needed.add(index)
    const base = this.baseOf(index)
    this.#use(base, '/')
    const variables = new KnownVariables(this.arguments, this.#dockerfile.escape, this.#variableWork)
    const instructions = [...this.#takeTriggers(base), ...(this.stages[index]?.instructions ?? [])]
    const hasVariables = instructions.flatMap(listReads).some(({ path }) => isExpanded(path))
    for (const instruction of instructions) {
      if (hasVariables) variables.apply(instruction)
      for (const read of listReads(instruction)) this.#read(read, index, variables)
    }
  }

  #read({ from, path }: Read, index: number, variables: KnownVariables): void {
    // The stage's own variables may give the name another meaning.
    this.#hasUnknownReads ||= isExpanded(from)
    const known = isExpanded(path) ? (variables.expand(path) ?? '/') : path
    if (isAddress(known)) return
    // Clients differ in how they match a pattern with escapes.
    this.#use(this.originOf(this.expand(from), index), known.includes('\\') ? '/' : known)
  }

  /** Returns the ONBUILD instructions of a stage, but only once: a thousand stages can have the same base. */
  #takeTriggers(base: FileOrigin): readonly Instruction[] {
    if (base.kind !== 'stage' || this.#triggered.has(base.index)) return []
    this.#triggered.add(base.index)
    const instructions = this.stages[base.index]?.instructions ?? []
    return parseTriggers(instructions.flatMap((each) => (each.is === 'ONBUILD' ? [each.trigger] : [])))
  }

  #use(origin: FileOrigin, path: string): void {
    if (origin.kind === 'stage') this.#need(origin.index)
    if (origin.kind === 'image') this.#images.add(origin.name)
    if (origin.kind === 'context')
      this.#paths.set(origin.name, (this.#paths.get(origin.name) ?? new Set<string>()).add(path))
  }
}

export interface InputOptions {
  readonly target: string
  readonly args: Readonly<Record<string, string>>
  /** The platform of the node that builds, such as `linux/arm64`. */
  readonly platform: string
  readonly contexts?: readonly string[]
}

/**
 * Returns the inputs that the build of a Dockerfile reads.
 * @throws invalid-argument `bad-dockerfile`, `no-such-target`, `bad-substitution`
 */
export function listBuildInputs(text: string, { target, args, platform, contexts = [] }: InputOptions): BuildInputs {
  const [os = '', architecture = '', variant = ''] = platform.split('/')
  const machine = { os, architecture, variant }
  const options = { target, contexts, given: args, buildPlatform: machine, targetPlatform: machine }
  return new BuildPlan(parseDockerfile(text), options)
}

/** Returns whether the value of a word can differ from its text. */
const isExpanded = (word: string): boolean => /[$"'\\`]/.test(word)

const isAddress = (source: string): boolean => /^(?:https?|git):\/\//.test(source)

/** A path that an instruction reads from a context, stage or image. Neither word is expanded. */
interface Read {
  readonly from: string
  readonly path: string
}

/** Returns the paths that an instruction copies or mounts. */
export function listReads(instruction: Instruction): readonly Read[] {
  if (instruction.is === 'RUN') return instruction.mounts.flatMap(listMountReads)
  if (instruction.is !== 'COPY' && instruction.is !== 'ADD') return []
  const local = instruction.sources.filter((source) => !isAddress(source))
  return local.map((path) => ({ from: instruction.from, path }))
}

function listMountReads(text: string): readonly Read[] {
  const fields = readMountFields(text)
  const type = fields.get('type') ?? 'bind'
  if (type.toLowerCase() !== 'bind' && !isExpanded(type) && !fields.get('from')) return []
  return [{ from: fields.get('from') ?? '', path: fields.get('source') ?? '/' }]
}
