/** Turns the output of a build into its log: plain lines, without the secrets, and of a limited size. */
import { stripVTControlCharacters } from 'node:util'

/** Beyond the head, only the tail is kept, because the end of the output tells why a build has failed. */
const HEAD_LENGTH = 768 << 10
const TAIL_LENGTH = 256 << 10
/** A longer line is passed on in parts. */
const MAX_LINE_LENGTH = 64 << 10
/** Shorter lines of a secret, such as the braces of a JSON file, would hide ordinary text. */
const MIN_SECRET_LENGTH = 4
const HIDDEN = '***'

export class RedactedOutput {
  readonly #emit: (text: string) => void
  /** The lines of all secrets, longest first. A command may print a part of a file, or change its line ends. */
  readonly #secrets: readonly string[]
  #line = ''
  #emitted = 0
  #tail = ''
  #dropped = 0

  constructor(secrets: readonly Uint8Array[], emit: (text: string) => void) {
    this.#emit = emit
    this.#secrets = secrets
      .flatMap((data) =>
        Buffer.from(data)
          .toString()
          .split(/[\r\n]/),
      )
      .map((line) => line.trim())
      // In a file such as `.npmrc` or `.env`, the secret is the value.
      .flatMap((line) => [line, /=\s*["']?([^\s"']{8,})/.exec(line)?.[1] ?? ''])
      .filter((line) => line.length >= MIN_SECRET_LENGTH)
      .sort((a, b) => b.length - a.length)
  }

  write(text: string): void {
    // Progress bars return to the start of the line.
    this.#line += stripVTControlCharacters(text).replaceAll(/\r\n?/g, '\n')
    const end = this.#line.lastIndexOf('\n') + 1
    if (end > 0) this.#pass(this.hide(this.#line.slice(0, end)))
    this.#line = this.#line.slice(end)
    const heldBack = this.#secrets[0]?.length ?? 0
    if (this.#line.length < MAX_LINE_LENGTH + heldBack) return
    const line = this.hide(this.#line)
    const cut = Math.max(0, line.length - heldBack)
    this.#pass(line.slice(0, cut))
    this.#line = line.slice(cut)
  }

  end(): void {
    if (this.#line !== '') this.write('\n')
    const dropped = this.#dropped + Math.max(0, this.#tail.length - TAIL_LENGTH)
    if (dropped > 0) this.#emit(`\n[${dropped} characters of output are left out]\n`)
    if (this.#tail !== '') this.#emit(this.#tail.slice(-TAIL_LENGTH))
  }

  hide(text: string): string {
    return this.#secrets.reduce((rest, secret) => rest.replaceAll(secret, HIDDEN), text)
  }

  #pass(text: string): void {
    this.#emitted += text.length
    if (this.#emitted <= HEAD_LENGTH) {
      this.#emit(text)
      return
    }
    this.#tail += text
    if (this.#tail.length < 2 * TAIL_LENGTH) return
    this.#dropped += this.#tail.length - TAIL_LENGTH
    this.#tail = this.#tail.slice(-TAIL_LENGTH)
  }
}
