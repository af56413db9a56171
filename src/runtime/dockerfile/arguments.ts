/**
 * Tracks build arguments: which ones an instruction sees, and which were never used.
 *
 * Source: Dockerfile reference, "ARG": scope, predefined arguments, impact on build caching.
 */
import type { Pair } from './instructions.ts'

/** Available in every RUN without an ARG instruction. They are never part of the cache key or the history. */
const PREDEFINED = ['HTTP_PROXY', 'HTTPS_PROXY', 'FTP_PROXY', 'NO_PROXY', 'ALL_PROXY'].flatMap((name) => [
  name,
  name.toLowerCase(),
])

export interface ArgumentValues {
  /** Values of `--build-arg`; null when the client's environment did not have the variable. */
  readonly given: Readonly<Record<string, string | null>>
  /** TARGETPLATFORM and the other platform arguments. */
  readonly platform: Readonly<Record<string, string>>
}

export class BuildArguments {
  readonly #given: ReadonlyMap<string, string>
  readonly #platform: ReadonlyMap<string, string>
  readonly #globals: Map<string, string | undefined>
  /** Arguments of one stage. */
  readonly #declared = new Map<string, string | undefined>()
  readonly #used: Set<string>

  constructor({ given, platform }: ArgumentValues, build?: BuildArguments) {
    this.#globals = build === undefined ? new Map<string, string>() : build.#globals
    this.#used = build === undefined ? new Set() : build.#used
    this.#given = new Map(Object.entries(given).filter((entry): entry is [string, string] => entry[1] !== null))
    this.#platform = new Map(Object.entries(platform))
  }

  /** Handles an ARG before the first FROM. */
  declareGlobal(name: string, value: string | undefined): void {
    this.#used.add(name)
    this.#globals.set(name, this.#given.get(name) ?? value)
  }

  /** Returns the value of an argument in a FROM instruction. */
  global(name: string): string | undefined {
    return this.#globals.get(name) ?? this.#platform.get(name)
  }

  /** Returns the arguments of a new stage. It shares the global ones, and has declared none yet. */
  forStage(): BuildArguments {
    return new BuildArguments(
      { given: Object.fromEntries(this.#given), platform: Object.fromEntries(this.#platform) },
      this,
    )
  }

  /** Handles an ARG in a stage. Without a value of its own it takes the global one. */
  declare(name: string, value: string | undefined): void {
    this.#used.add(name)
    this.#declared.set(name, this.#given.get(name) ?? value ?? this.global(name))
  }

  /** Returns the value of an argument that this stage has declared. */
  declared(name: string): string | undefined {
    return this.#declared.get(name)
  }

  /**
   * Returns the arguments that have a value and are not overridden by ENV, sorted by name. `hidden` has the predefined
   * proxy arguments, which are not part of the cache key or the history.
   */
  visible(env: readonly string[]): { readonly shown: readonly Pair[]; readonly hidden: readonly Pair[] } {
    const set = new Set(env.map((entry) => entry.split('=', 1)[0]))
    const sorted = (pairs: readonly Pair[]): readonly Pair[] =>
      pairs.filter(([name]) => !set.has(name)).sort(([a], [b]) => (a < b ? -1 : 1))
    const shown = [...this.#declared].flatMap(([name, value]): readonly Pair[] =>
      value === undefined ? [] : [[name, value]],
    )
    const hidden = [...this.#given].filter(([name]) => PREDEFINED.includes(name) && !this.#declared.has(name))
    return { shown: sorted(shown), hidden: sorted(hidden) }
  }

  /** Returns the names of the arguments that were given but that no ARG declares. */
  unused(): readonly string[] {
    return [...this.#given.keys()].filter((name) => !this.#used.has(name) && !PREDEFINED.includes(name)).sort()
  }
}
