/**
 * Runs scripts as root on a machine, with the system's `ssh` and so with the user's configuration, keys and known
 * hosts.
 */
import { spawn, type ChildProcessWithoutNullStreams } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Duplex, Readable } from 'node:stream'
import { failedPrecondition, invalidArgument, systemErrorCode, unavailable } from '../../shared/base/errors.ts'
import { runProgram } from '../../shared/base/program.ts'
import { toPlainLines, toPlainText } from '../../shared/base/safe-text.ts'
import { quoteWord } from '../../shared/syntax/shell.ts'
import { createEngineClient, type EngineClient } from '../client.ts'
import type { Cli } from '../command.ts'
import { ask } from '../confirm.ts'
import { parseHost, type SshDestination } from '../endpoint.ts'
import { sshArguments, toTunnel } from '../transport.ts'

/** The status with which ssh reports its own failures. */
const SSH_FAILED = 255
const LOCAL_TIMEOUT_MS = 10_000
/** So much of the end of a script's output is kept. */
const MAX_OUTPUT_LENGTH = 100_000
const MAX_REASON_LENGTH = 2_000

/** A login script may print other lines. */
const DESCRIBE = `say() { echo "essaim $1 $2"; }
say user "$(id -un)"
say root "$([ "$(id -u)" = 0 ] && echo yes || { sudo -k -n true 2>/dev/null && echo sudo; } || { command -v sudo >/dev/null && echo password; })"
say hostname "$(uname -n)"
say address "$(echo "$SSH_CONNECTION" | cut -d ' ' -f 3)"
say systemd "$([ -d /run/systemd/system ] && echo yes)"
say architecture "$(command -v apt-get >/dev/null && dpkg --print-architecture)"
say version "$(dpkg-query --show --showformat '\${db:Status-Status} \${Version}' essaim 2>/dev/null | sed -n 's/^installed //p')"`

/** `address` is the one at which ssh has reached the machine. `version` is '' unless Essaim is completely installed. */
type Facts = Readonly<Record<'user' | 'root' | 'hostname' | 'address' | 'systemd' | 'architecture' | 'version', string>>

export class SshMachine implements AsyncDisposable {
  /** As the user has written it. */
  readonly name: string
  readonly url: string
  facts: Facts = { user: '', root: '', hostname: '', address: '', systemd: '', architecture: '', version: '' }
  readonly #destination: SshDestination
  readonly #signal: AbortSignal
  /** Has the socket through which all scripts share one connection, so that ssh asks for a password only once. */
  readonly #directory: string
  #password: string | undefined

  private constructor(cli: Cli, name: string) {
    const endpoint = parseHost(name.includes('://') ? name : `ssh://${name}`, undefined)
    if (endpoint.kind !== 'ssh') throw invalidArgument('ssh-host', 'name a machine as USER@HOST or USER@HOST:PORT')
    this.name = name
    this.url = endpoint.url
    this.#destination = endpoint.destination
    this.#signal = cli.signal
    this.#directory = mkdtempSync(join(tmpdir(), 'es-'))
  }

  /** Logs in, and reads the facts. Changes nothing. @throws failed-precondition `machine-unfit` */
  static async connect(cli: Cli, name: string): Promise<SshMachine> {
    const machine = new SshMachine(cli, name)
    try {
      await machine.#examine(cli)
      return machine
    } catch (error) {
      await machine[Symbol.asyncDispose]()
      throw error
    }
  }

  async #examine(cli: Cli): Promise<void> {
    const unfit = (why: string): Error => failedPrecondition('machine-unfit', `${why}. Nothing was changed`)
    const result = await collectOutput(this.#spawn(['sh', '-c', DESCRIBE]))
    const lines = toPlainLines(result.stdout).matchAll(/^essaim (\w+) (.*)$/gm)
    this.facts = {
      ...this.facts,
      ...Object.fromEntries([...lines].map(([, key = '', value = '']) => [key, value] as const)),
    }
    const { user, root, systemd, architecture } = this.facts
    // A cloud image runs a command of its own for root, which names the right user. Its status may be 0.
    const said = toPlainText(result.stdout).trim().slice(-MAX_REASON_LENGTH)
    if (said !== '' && user === '') throw unfit(`this login runs no commands, and says: ${said.replace(/\.$/, '')}`)
    requireSuccess(result)
    if (!systemd || !['amd64', 'arm64'].includes(architecture))
      throw unfit('Essaim needs Debian or Ubuntu with systemd, on amd64 or arm64')
    if (root === '') throw unfit(`${user} is not root, and sudo is not installed`)
    if (root !== 'password') return
    if (!cli.stdin.isTTY) throw unfit(`sudo asks ${user} for a password: run this in a terminal, or log in as root`)
    this.#password = await ask(cli, `sudo password of ${this.name}: `, true)
    await this.run('true')
  }

  /** Starts a script as root. Its arguments are visible in the machine's process list, so they must not be secrets. */
  start(script: string, ...args: readonly string[]): ChildProcessWithoutNullStreams {
    // With -k, sudo always reads the password, so it never reaches the script.
    const sudo = this.#password === undefined ? ['sudo', '-n'] : ['sudo', '-k', '-S', '-p', '']
    const child = this.#spawn([...(this.facts.root === 'yes' ? [] : sudo), 'sh', '-ec', script, 'essaim', ...args])
    if (this.#password !== undefined) child.stdin.write(`${this.#password}\n`)
    return child
  }

  /** @throws unavailable `ssh` if ssh fails; failed-precondition `script` if the script fails */
  run(script: string, ...args: readonly string[]): Promise<string> {
    return this.finish(this.start(script, ...args))
  }

  /** Sends the input, and returns the script's output. @throws with its error output, if it fails */
  async finish(child: ChildProcessWithoutNullStreams, input?: Readable): Promise<string> {
    return requireSuccess(await collectOutput(child, input))
  }

  /**
   * Returns a client of the machine's own engine. Requests travel in ssh's input, where no process list shows a token.
   */
  client(): EngineClient {
    const tunnel = (): Duplex => {
      const child = this.start('exec essaim --host unix:///run/essaim.sock system dial-stdio')
      child.stderr.resume()
      return toTunnel(child)
    }
    return createEngineClient({ kind: 'ssh', url: this.url, destination: { ...this.#destination, tunnel } })
  }

  /** Returns the name or address behind an alias of the user's configuration. */
  async resolveHost(): Promise<string> {
    const { stdout } = await runProgram('ssh', ['-G', '--', this.#destination.host], { timeoutMs: LOCAL_TIMEOUT_MS })
    return /^hostname (\S+)/m.exec(stdout)?.[1] ?? this.#destination.host
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const args = [...this.#options, '-O', 'exit', '--', this.#destination.host]
    await runProgram('ssh', args, { timeoutMs: LOCAL_TIMEOUT_MS }).catch(() => undefined)
    rmSync(this.#directory, { recursive: true, force: true })
  }

  get #options(): readonly string[] {
    // The ssh of Windows cannot share a connection.
    if (process.platform === 'win32') return []
    const shared = ['ControlMaster=auto', `ControlPath="${join(this.#directory, 's')}"`, 'ControlPersist=300']
    return shared.flatMap((option) => ['-o', option])
  }

  #spawn(command: readonly string[]): ChildProcessWithoutNullStreams {
    const args = [...this.#options, ...sshArguments(this.#destination).slice(0, -1), command.map(quoteWord).join(' ')]
    const child = spawn('ssh', args, { signal: this.#signal })
    // A script that fails does not read its input. Its status tells why.
    child.stdin.on('error', () => undefined)
    return child
  }
}

interface ScriptResult {
  readonly status: number | null
  readonly stdout: string
  readonly stderr: string
}

async function collectOutput(child: ChildProcessWithoutNullStreams, input?: Readable): Promise<ScriptResult> {
  let stdout = ''
  let stderr = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => (stdout = (stdout + text).slice(-MAX_OUTPUT_LENGTH)))
  child.stderr.setEncoding('utf8').on('data', (text: string) => (stderr = (stderr + text).slice(-MAX_REASON_LENGTH)))
  if (input) input.on('error', (error) => child.emit('error', error)).pipe(child.stdin)
  else child.stdin.end()
  const [status] = (await once(child, 'close').catch((error: unknown) => {
    child.kill()
    const isMissing = systemErrorCode(error) === 'ENOENT' && child.pid === undefined
    throw isMissing ? failedPrecondition('program-missing', 'ssh is not installed on this computer') : error
  })) as [number | null]
  return { status, stdout, stderr }
}

/** Returns the script's output. */
function requireSuccess({ status, stdout, stderr }: ScriptResult): string {
  if (status === 0) return toPlainLines(stdout)
  const reason = toPlainLines(stderr).trim() || `a command has exited with status ${String(status)}`
  throw status === SSH_FAILED ? unavailable('ssh', `ssh has failed: ${reason}`) : failedPrecondition('script', reason)
}
