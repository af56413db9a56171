/**
 * Prints a build's progress with the words and colours of Docker's classic builder, because programs parse this text.
 */
import { StringDecoder } from 'node:string_decoder'
import { shortId } from '../../shared/base/ids.ts'
import type { ProgressMessage } from '../../shared/api-types/images.ts'
import type { Instruction } from '../../shared/dockerfile/index.ts'
import type { BuildReporter } from './reporter.ts'

const RED = '\u001B[91m'
const PLAIN = '\u001B[0m'

/** Takes a message, and resolves when the client can take more. */
export type BuildOutput = (message: ProgressMessage) => Promise<void>

const shownId = (imageId: string): string => shortId(imageId.replace(/^sha256:/, ''))

export class Printer implements BuildReporter {
  readonly maxConcurrentStages = 1
  readonly #write: BuildOutput
  #step = 0
  #steps = 0
  #inStep = false
  /** A character may be split between two chunks. */
  readonly #decoders = { stdout: new StringDecoder('utf8'), stderr: new StringDecoder('utf8') }

  constructor(write: BuildOutput) {
    this.#write = write
  }

  stage<T>(run: (reporter: BuildReporter) => Promise<T>): Promise<T> {
    return run(this)
  }

  expect(steps: readonly Instruction[]): void {
    this.#steps += steps.length
  }

  async begin({ shown }: Instruction): Promise<void> {
    this.#step += 1
    this.#inStep = true
    await this.#line(`Step ${this.#step}/${this.#steps} : ${shown}`)
  }

  async cached(): Promise<void> {
    await this.#line(' ---> Using cache')
  }

  async done(imageId: string): Promise<void> {
    this.#inStep = false
    await this.#line(` ---> ${shownId(imageId)}`)
  }

  async triggers(count: number): Promise<void> {
    await this.#line(`# Executing ${count} build trigger${count === 1 ? '' : 's'}`)
  }

  async commandStarts(containerId: string): Promise<void> {
    await this.#line(` ---> Running in ${shortId(containerId)}`)
  }

  async removed(containerId: string): Promise<void> {
    await this.#line(` ---> Removed intermediate container ${shortId(containerId)}`)
  }

  async output(stream: 'stdout' | 'stderr', data: Buffer): Promise<void> {
    const text = this.#decoders[stream].write(data)
    if (text !== '') await this.#write({ stream: stream === 'stdout' ? text : `${RED}${text}${PLAIN}` })
  }

  async transfer(message: ProgressMessage): Promise<void> {
    await this.#write(message)
  }

  async warn(text: string): Promise<void> {
    await this.#line(`${this.#inStep ? ' ---> ' : ''}[Warning] ${text}`)
  }

  async emptyContinuation(text: string): Promise<void> {
    await this.#write({ stream: `${RED}[WARNING]: Empty continuation line found in:\n    ${text}\n${PLAIN}` })
  }

  async stageBuilt(imageId: string): Promise<void> {
    await this.#write({ aux: { ID: imageId } })
  }

  async built(imageId: string): Promise<void> {
    await this.#line(`Successfully built ${shownId(imageId)}`)
  }

  async tagged(name: string): Promise<void> {
    await this.#line(`Successfully tagged ${name}`)
  }

  async #line(text: string): Promise<void> {
    await this.#write({ stream: `${text}\n` })
  }
}
