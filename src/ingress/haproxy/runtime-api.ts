/** A connection to the runtime API of an HAProxy process. Source: HAProxy 2.6 management guide, section 9.3. */
import { connect, type Socket } from 'node:net'
import type { Clock } from '../../shared/base/clock.ts'
import { unavailable } from '../../shared/base/errors.ts'
import { SerialQueue, whenSettled } from '../../shared/base/lifecycle.ts'

/** A process that is silent for this long counts as lost, and is replaced. */
const REPLY_TIMEOUT_MS = 15_000
/** HAProxy faces the internet, so a longer reply closes the connection. Statistics need 400 bytes per task. */
const REPLY_LIMIT = 64 * 1024 * 1024
/**
 * Each reply has a header as long as four tasks. For more backends, one command asks for the tasks of the whole
 * cluster.
 */
const MAX_SINGLE_BACKENDS = 20
const PROMPT = '\n> '

export class RuntimeApi {
  readonly #socket: Socket
  readonly #clock: Clock
  readonly #queue = new SerialQueue()
  #received = ''
  #reply: (PromiseWithResolvers<string[]> & { readonly count: number }) | undefined

  constructor(path: string, clock: Clock, onClose: () => void) {
    this.#clock = clock
    this.#socket = connect(path).setEncoding('utf8')
    this.#socket.on('data', (text: string) => this.#receive(text))
    // `close` follows every error.
    this.#socket.on('error', () => undefined)
    this.#socket.on('close', () => {
      this.#reply?.reject(lost())
      onClose()
    })
    // Without the prompt, HAProxy closes the connection after one command. If this fails, so does the next command.
    void whenSettled(this.ask('prompt'))
  }

  get isOpen(): boolean {
    return !this.#socket.destroyed
  }

  /** Sends a command and returns its reply. @throws unavailable `proxy-lost` */
  async ask(command: string): Promise<string> {
    const [reply = ''] = await this.askAll([command])
    return reply
  }

  /** Sends commands in one write, so that HAProxy runs them without waiting for essaimd in between. */
  askAll(commands: readonly string[]): Promise<readonly string[]> {
    return this.#queue.run(async () => {
      if (!this.isOpen) throw lost()
      this.#reply = { ...Promise.withResolvers(), count: commands.length }
      const late = this.#clock.after(REPLY_TIMEOUT_MS, () => this.close())
      this.#socket.write(`${commands.join('\n')}\n`)
      return this.#reply.promise.finally(() => late.clear())
    })
  }

  /** Returns a function for each server of these backends that reads a column of `show stat` by its name. */
  async statistics(backends: ReadonlySet<string>): Promise<readonly ((column: string) => string)[]> {
    if (backends.size === 0) return []
    const selections = backends.size > MAX_SINGLE_BACKENDS ? ['-1'] : [...backends]
    const replies = await this.askAll(selections.map((backend) => `show stat ${backend} 4 -1`))
    return replies.flatMap((reply) => {
      const [header = '', ...rows] = reply.split('\n')
      const columns = header.replace('# ', '').split(',')
      return rows.flatMap((row) => {
        const values = row.split(',')
        return backends.has(values[0] ?? '') ? (column: string) => values[columns.indexOf(column)] ?? '' : []
      })
    })
  }

  close(): void {
    this.#socket.destroy()
  }

  #receive(text: string): void {
    this.#received += text
    if (this.#received.length > REPLY_LIMIT) this.close()
    if (!this.#received.endsWith(PROMPT)) return
    const replies = this.#received.split(PROMPT).slice(0, -1)
    if (replies.length < (this.#reply?.count ?? 0)) return
    this.#reply?.resolve(replies.map((reply) => reply.trim()))
    this.#received = ''
  }
}

const lost = (): Error => unavailable('proxy-lost', 'HAProxy has exited or does not respond')

/** Calls `onLine` for each line of the process's log, until the returned socket is destroyed. */
export function followLog(path: string, onLine: (line: string) => void): Socket {
  const socket = connect(path).setEncoding('utf8')
  let rest = ''
  socket.on('error', () => undefined)
  socket.on('data', (text: string) => {
    const lines = (rest + text).split('\n')
    rest = (lines.pop() ?? '').slice(0, 4_096)
    for (const line of lines) onLine(line)
  })
  socket.write('show events requests -w\n')
  return socket
}
