/** The keys that detach a client from a terminal session without ending it. The default is `ctrl-p,ctrl-q`. */
import { Transform, type TransformCallback } from 'node:stream'
import { invalidArgument } from '../../shared/base/errors.ts'

const DEFAULT_DETACH_KEYS: readonly number[] = [0x10, 0x11]

/**
 * Parses keys such as `ctrl-a,x`. Each key is one character, or `ctrl-` and one of a–z @ [ \ ] ^ _.
 * @throws invalid-argument `bad-detach-keys`
 */
export function parseDetachKeys(text: string): readonly number[] {
  if (text === '') return DEFAULT_DETACH_KEYS
  return text.split(',').map((key) => {
    const control = /^ctrl-([a-z@[\\\]^_])$/.exec(key)
    if (control) return (control[1] ?? '').toUpperCase().charCodeAt(0) & 0x1f
    if (key.length === 1) return key.charCodeAt(0)
    throw invalidArgument('bad-detach-keys', `Invalid detach keys (${text}) provided`)
  })
}

/**
 * Passes input on until the keys are pressed. Then emits `detach`, ends its output, and discards further input. An
 * incomplete key sequence is passed on when another key follows.
 */
export class DetachFilter extends Transform {
  readonly #keys: readonly number[]
  #matched = 0

  constructor(keys: readonly number[]) {
    super()
    this.#keys = keys
  }

  override _transform(chunk: Buffer, _encoding: BufferEncoding, done: TransformCallback): void {
    if (this.#keys.length === 0) {
      done(null, chunk)
      return
    }
    if (this.#matched === this.#keys.length) {
      done()
      return
    }
    const passed: number[] = []
    for (const byte of chunk) {
      if (byte === this.#keys[this.#matched]) {
        this.#matched += 1
        if (this.#matched === this.#keys.length) {
          this.emit('detach')
          this.push(Buffer.from(passed))
          this.push(null)
          done()
          return
        }
        continue
      }
      passed.push(...this.#keys.slice(0, this.#matched))
      this.#matched = byte === this.#keys[0] ? 1 : 0
      if (this.#matched === 0) passed.push(byte)
    }
    done(null, Buffer.from(passed))
  }
}
