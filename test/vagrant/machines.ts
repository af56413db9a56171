/** Controls Vagrant and its virtual machines, for tests that need separate kernels. */
import { execFile, spawn } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT, eventually, runCommand, type CommandResult } from '../kit/cluster.ts'

/** Emulated machines are about 20 times slower than real ones. */
export const TIMEOUT_MS = 600_000
export const COMMAND_TIMEOUT_MS = 3_600_000

export class Machines {
  readonly #directory: string
  readonly #env: NodeJS.ProcessEnv

  /** `directory` takes Vagrant's state; `settings` are environment variables of deploy/Vagrantfile. */
  constructor(directory: string, settings: NodeJS.ProcessEnv) {
    this.#directory = directory
    this.#env = { ...settings, VAGRANT_DOTFILE_PATH: join(directory, 'vagrant') }
  }

  /** Runs a command line in deploy/ and returns its output. On failure, the error contains all output. */
  async shell(line: string): Promise<string> {
    process.stdout.write(`$ ${line}\n`)
    const result = await runCommand('bash', ['-c', `cd ${join(ROOT, 'deploy')} && ${line}`], {
      env: this.#env,
      timeoutMs: COMMAND_TIMEOUT_MS,
    })
    if (result.status !== 0) throw new Error(`${line}: status ${result.status}\n${result.stdout}\n${result.stderr}`)
    return result.stdout
  }

  /**
   * Call this again after machines were recreated or restarted, because their keys, addresses and connections change.
   */
  async connect(): Promise<void> {
    writeFileSync(this.#configuration, await this.shell('vagrant ssh-config 2>/dev/null || true'))
    for (const [, machine = ''] of readFileSync(this.#configuration, 'utf8').matchAll(/^Host (.+)$/gm)) {
      // One connection for all commands: an emulated CPU takes seconds for each handshake.
      spawn('ssh', [...this.#options, '-o', 'ControlMaster=yes', '-N', machine], { stdio: 'ignore' }).unref()
    }
  }

  /** Runs a script as root in a machine, without the slow start of Vagrant. Does not reject for a non-zero status. */
  try(machine: string, script: string): Promise<CommandResult> {
    return runCommand('ssh', [...this.#options, machine, 'sudo bash -s'], { input: script, timeoutMs: TIMEOUT_MS })
  }

  async run(machine: string, script: string): Promise<string> {
    const result = await this.try(machine, script)
    if (result.status !== 0)
      throw new Error(`${machine}: ${script}: status ${result.status}\n${result.stdout}\n${result.stderr}`)
    return result.stdout.trimEnd()
  }

  async upload(machine: string, file: string, target: string): Promise<void> {
    await this.shell(`ssh ${this.#options.join(' ')} ${machine} 'cat >${target}' <${file}`)
  }

  /** Waits until the script prints what is expected. */
  until(machine: string, script: string, expected: RegExp): Promise<string> {
    return eventually(
      `${machine}: ${script}: ${String(expected)}`,
      async () => {
        const { stdout, stderr } = await this.try(machine, script)
        if (!expected.test(stdout)) throw new Error(stdout + stderr)
        return stdout
      },
      TIMEOUT_MS,
    )
  }

  /** Cuts or restores the power of a machine. */
  power(machine: string, action: 'destroy' | 'start' | 'reset'): Promise<void> {
    return new Promise((resolve, reject) => {
      execFile('virsh', ['--connect', 'qemu:///system', action, `deploy_${machine}`], (cause) =>
        cause === null ? resolve() : reject(new Error(`virsh ${action} ${machine} failed`, { cause })),
      )
    })
  }

  /** Options for ssh. A connection to a machine that was switched off times out. */
  get #options(): readonly string[] {
    return [
      '-F',
      this.#configuration,
      ...[`ControlPath=${this.#directory}/%n.ssh`, 'ServerAliveInterval=15', 'ConnectTimeout=60'].flatMap((option) => [
        '-o',
        option,
      ]),
    ]
  }

  get #configuration(): string {
    return join(this.#directory, 'ssh-config')
  }
}
