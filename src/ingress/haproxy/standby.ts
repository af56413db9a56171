/**
 * An HAProxy process that waits for its configuration.
 *
 * Half of a small process's start is spent before it reads the configuration: on the fork of essaimd, on shared
 * libraries, and on OpenSSL. A standby process does that ahead of time. If essaimd dies, the process reads an empty
 * configuration and ends.
 */
import { spawn, type ChildProcessByStdio } from 'node:child_process'
import type { Readable, Writable } from 'node:stream'
import type { Clock } from '../../base/clock.ts'
import { failedPrecondition, messageOf } from '../../base/errors.ts'

/**
 * essaimd sends only the name of the configuration file, and `cat` passes the file to HAProxy. If essaimd sent the
 * content and died halfway, HAProxy would start with half a configuration.
 */
const COMMAND = '{ read -r file && cat "$file"; } | haproxy -f /dev/stdin "$@"'
/** The shell's exit status for an unknown program. */
const NOT_FOUND = 127
/** A start with a thousand certificates takes some seconds. */
const START_TIMEOUT_MS = 60_000

/** Finds the line number in an error message. */
export const ERROR_LINE = /\/dev\/stdin:(\d+)\]/

export class StandbyProcess {
  readonly #shell: ChildProcessByStdio<Writable, null, Readable>
  readonly #status: Promise<number | null>
  #errors = ''

  constructor(args: readonly string[], folder: string) {
    const env = { PATH: `${process.env['PATH'] ?? ''}:/usr/sbin:/usr/bin:/bin` }
    // `detached` gives the pipeline a process group.
    const options = { cwd: folder, env, detached: true }
    this.#shell = spawn('/bin/sh', ['-c', COMMAND, 'sh', ...args], { ...options, stdio: ['pipe', 'ignore', 'pipe'] })
    this.#shell.on('error', (error) => (this.#errors += `[ALERT] : ${messageOf(error)}\n`))
    // If the shell has ended, its status says why.
    this.#shell.stdin.on('error', () => undefined)
    this.#shell.stderr.setEncoding('utf8').on('data', (text: string) => (this.#errors += text))
    this.#status = new Promise((resolve) => this.#shell.on('close', resolve))
  }

  /**
   * Resolves when HAProxy runs in the background. Returns its error output if it has failed.
   * @throws failed-precondition `haproxy-missing`
   */
  async run(configurationFile: string, clock: Clock): Promise<string | undefined> {
    this.#shell.stdin.end(`${configurationFile}\n`)
    const late = clock.after(START_TIMEOUT_MS, () => this.kill())
    const status = await this.#status
    late.clear()
    if (status === NOT_FOUND)
      throw failedPrecondition('haproxy-missing', 'HAProxy is not installed: run "apt-get install haproxy"')
    return status === 0 ? undefined : this.#errors
  }

  /** Has no effect on an HAProxy that already runs in the background. */
  kill(): void {
    const { pid, exitCode, signalCode } = this.#shell
    // Until Node.js has reaped the shell, no other group can have this number.
    if (pid !== undefined && exitCode === null && signalCode === null) process.kill(-pid, 'SIGKILL')
  }
}
