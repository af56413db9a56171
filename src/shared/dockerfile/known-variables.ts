/**
 * Follows the variables of a stage before it is built. Its base image may set any variable that the Dockerfile does
 * not.
 */
import type { Allowance } from '../base/allowance.ts'
import { hasCode } from '../base/errors.ts'
import type { BuildArguments } from './arguments.ts'
import { expandWord } from './expand.ts'
import type { Instruction, Pair } from './instructions.ts'
import type { Escape } from './words.ts'

export class KnownVariables {
  /** Undefined for a value that depends on the base image. */
  readonly #values = new Map<string, string | undefined>()
  readonly #arguments: BuildArguments
  readonly #escape: Escape
  readonly #work: Allowance

  /** @param work when it is used up, no further word is known */
  constructor(buildArguments: BuildArguments, escape: Escape, work: Allowance) {
    this.#arguments = buildArguments
    this.#escape = escape
    this.#work = work
  }

  /** Returns undefined if the word has an unknown variable, or a mistake. The build reports that. */
  expand(word: string): string | undefined {
    const used = new Set<string | undefined>()
    const lookup = (name: string): string | undefined => {
      used.add(this.#values.get(name))
      return this.#values.get(name)
    }
    try {
      const value = expandWord(word, this.#escape, lookup, this.#work)
      return used.has(undefined) ? undefined : value
    } catch (error) {
      if (hasCode(error, 'bad-substitution') || hasCode(error, 'bad-pattern')) return undefined
      throw error
    }
  }

  apply(instruction: Instruction): void {
    if (instruction.is === 'ENV') this.#setAll(instruction.pairs)
    if (instruction.is !== 'ARG') return
    for (const declaration of instruction.arguments) {
      const value = this.#arguments.declare(declaration, (word) => this.expand(word))
      this.#values.set(declaration.name, value)
    }
  }

  #setAll(pairs: readonly Pair[]): void {
    const expanded = pairs.map(([name, value]) => ({ name: this.expand(name), value: this.expand(value) }))
    for (const { name, value } of expanded) {
      if (name === undefined) this.#values.clear()
      else this.#values.set(name, value)
    }
  }
}
