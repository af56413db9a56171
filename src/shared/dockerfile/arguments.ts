/**
 * Tracks build arguments: which ones an instruction sees, and which were never used.
 *
 * Source: Dockerfile reference, "ARG": scope, predefined arguments, impact on build caching.
 */
import type { OciPlatform } from '../api-types/images.ts'
import { expandWord, instructionAllowance, type VariableLookup } from './expand.ts'
import type { ArgumentDeclaration, Pair } from './instructions.ts'
import type { Dockerfile } from './stages.ts'

const PROXY = /^(?:https?|ftp|no|all)_proxy$/i
/** These configure the builder, so no ARG needs to declare them. */
const OF_BUILDER = /^(?:BUILDKIT_\w+|SOURCE_DATE_EPOCH)$/

export interface ArgumentValues {
  /** Values of `--build-arg`; null when the client's environment did not have the variable. */
  readonly given: Readonly<Record<string, string | null>>
  readonly buildPlatform: OciPlatform
  readonly targetPlatform: OciPlatform
  /** Name of the stage that is built. '' if it has none. */
  readonly targetStage: string
}

/** The arguments of a whole build. Each stage keeps the values that it has declared. */
export class BuildArguments {
  readonly #given: ReadonlyMap<string, string>
  readonly #globals = new Map<string, string>()
  readonly #used = new Set<string>()

  /** Evaluates the ARG instructions before the first FROM. @throws invalid-argument `bad-substitution` */
  constructor({ escape, globals }: Dockerfile, values: ArgumentValues) {
    this.#given = new Map(Object.entries(values.given).filter((entry): entry is [string, string] => entry[1] !== null))
    for (const [name, value] of listAutomatic(values)) {
      this.#used.add(name)
      this.#globals.set(name, this.#given.get(name) ?? value)
    }
    const work = instructionAllowance()
    for (const declaration of globals.flatMap((instruction) => instruction.arguments)) {
      const value = this.declare(declaration, (word) => expandWord(word, escape, this.global, work))
      if (value !== undefined) this.#globals.set(declaration.name, value)
    }
  }

  /** Returns the value of an argument in a FROM instruction. */
  readonly global: VariableLookup = (name) => this.#globals.get(name)

  /**
   * Returns the value that an ARG sets: the given one, its default, or the global one. Without any, it sets nothing.
   */
  declare({ name, value }: ArgumentDeclaration, expand: (word: string) => string | undefined): string | undefined {
    this.#used.add(name)
    return this.#given.get(name) ?? (value === undefined ? this.global(name) : expand(value))
  }

  /** Returns the variables that every RUN gets without an ARG. They are never part of the cache key or the history. */
  proxies(): readonly Pair[] {
    const given = [...this.#given].filter(([name, value]) => PROXY.test(name) && value !== '')
    return given.flatMap(([name, value]): readonly Pair[] => [
      [name.toUpperCase(), value],
      [name.toLowerCase(), value],
    ])
  }

  /** Returns the names of the arguments that were given but that no ARG declares. */
  unused(): readonly string[] {
    const undeclared = [...this.#given.keys()].filter((name) => !this.#used.has(name))
    return undeclared.filter((name) => !PROXY.test(name) && !OF_BUILDER.test(name)).sort()
  }
}

function listAutomatic({ buildPlatform, targetPlatform, targetStage }: ArgumentValues): readonly Pair[] {
  return [
    ...describePlatform('BUILD', buildPlatform),
    ...describePlatform('TARGET', targetPlatform),
    ['TARGETSTAGE', targetStage || 'default'],
  ]
}

function describePlatform(prefix: string, { os, architecture, variant = '' }: OciPlatform): readonly Pair[] {
  return [
    [`${prefix}PLATFORM`, [os, architecture, ...(variant === '' ? [] : [variant])].join('/')],
    [`${prefix}OS`, os],
    [`${prefix}OSVERSION`, ''],
    [`${prefix}ARCH`, architecture],
    [`${prefix}VARIANT`, variant],
  ]
}
