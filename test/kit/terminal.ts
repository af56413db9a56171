/** Runs a program in a pseudo-terminal. Tests can type, read the output and resize the window. */
import { spawn, type ChildProcess } from 'node:child_process'
import { closeSync } from 'node:fs'
import { ReadStream } from 'node:tty'
import koffi from 'koffi'
import { timedOut } from './timeout.ts'

const libc = koffi.load(null)
const cOpenpty = libc.func(
  'int openpty(_Out_ int *master, _Out_ int *slave, void *name, void *settings, const void *size)',
)
const cIoctl = libc.func('int ioctl(int fd, unsigned long request, const void *size)')
const cFcntl = libc.func('int fcntl(int fd, int command, int value)')

const TIOCSWINSZ = 0x5414
const F_SETFD = 2
const FD_CLOEXEC = 1

/** Longer than anything takes on a busy machine. */
const TIMEOUT_MS = 60_000

/** `struct winsize`. */
function sizeOf(rows: number, columns: number): Buffer {
  return Buffer.from(Uint16Array.of(rows, columns, 0, 0).buffer)
}

export interface TerminalOptions {
  readonly env?: NodeJS.ProcessEnv
  readonly rows?: number
  readonly columns?: number
}

export class Terminal implements Disposable {
  readonly #fd: number
  readonly #master: ReadStream
  readonly #child: ChildProcess
  /** Resolves with the exit status, or the name of the signal. */
  readonly ended: Promise<number | string>
  /** All output so far, including control sequences. */
  shown = ''
  #look: () => void = () => undefined

  private constructor(fd: number, child: ChildProcess) {
    this.#fd = fd
    this.#master = new ReadStream(fd)
    const master = this.#master
    this.#child = child
    const drained = new Promise<void>((resolve) => master.once('close', resolve))
    master.setEncoding('utf8')
    master.on('data', (text: string) => {
      this.shown += text
      this.#look()
    })
    // Linux reports an error when the last program closes the terminal.
    master.on('error', () => master.destroy())
    this.ended = new Promise((resolve, reject) => {
      child.once('error', reject)
      child.once('exit', (status, signal) => void drained.then(() => resolve(status ?? signal ?? 'gone')))
    })
  }

  static run(
    file: string,
    args: readonly string[],
    { env = {}, rows = 24, columns = 80 }: TerminalOptions = {},
  ): Terminal {
    const master: [number] = [-1]
    const slave: [number] = [-1]
    if (cOpenpty(master, slave, null, null, sizeOf(rows, columns)) !== 0)
      throw new Error('cannot open a pseudo-terminal')
    for (const [fd] of [master, slave]) cFcntl(fd, F_SETFD, FD_CLOEXEC)
    const [fd] = slave
    // It must be the controlling terminal, or Ctrl-C and SIGWINCH would not arrive.
    const child = spawn('setsid', ['--ctty', file, ...args], {
      stdio: [fd, fd, fd],
      env: { ...process.env, TERM: 'xterm', ...env },
    })
    closeSync(fd)
    return new Terminal(master[0], child)
  }

  type(text: string): void {
    this.#master.write(text)
  }

  resize(rows: number, columns: number): void {
    if (cIoctl(this.#fd, TIOCSWINSZ, sizeOf(rows, columns)) !== 0) throw new Error('cannot resize the terminal')
  }

  signal(name: NodeJS.Signals): void {
    this.#child.kill(name)
  }

  /** Waits until the output after offset `from` matches the pattern. Returns that output. */
  async until(pattern: RegExp, from = 0): Promise<string> {
    const { promise, resolve, reject } = Promise.withResolvers<string>()
    const timer = setTimeout(
      () => reject(timedOut(`${String(pattern)} was not shown: ${JSON.stringify(this.shown)}`)),
      TIMEOUT_MS,
    )
    this.#look = () => {
      const text = this.shown.slice(from)
      if (pattern.test(text)) resolve(text)
    }
    this.#look()
    try {
      return await promise
    } finally {
      clearTimeout(timer)
    }
  }

  [Symbol.dispose](): void {
    this.#child.kill('SIGKILL')
    this.#master.destroy()
  }
}
