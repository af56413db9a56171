/**
 * A laptop with Docker, and a user who has neither root, Node.js nor GNU tools. As on a Mac, that user reaches
 * containers only through ports on the loopback. Use it only on a machine of its own: it changes the firewall and /tmp.
 */
import assert from 'node:assert/strict'
import { execFileSync, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, existsSync, mkdirSync, mkdtempSync, openSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { DOCKER, eventually, ROOT, runCommand, type CommandResult } from '../kit/cluster.ts'

const USER_ID = '1234'
const PROGRAMS = '/usr/local/lib/essaim-tests'
const DOCKERD_PATH = `${PROGRAMS}/dockerd-26/usr/sbin:${PROGRAMS}/dockerd-26/usr/bin:/usr/sbin:/usr/bin:/sbin:/bin`
const BUSYBOX_COMMANDS = 'bzip2 cat chmod cp dirname env id mkdir mkfifo readlink rm sh sleep tar uname'.split(' ')
/** BusyBox's `ps` lacks options that POSIX demands. */
const SYSTEM_COMMANDS = ['curl', 'git', 'ps', 'zsh']
/** macOS has bash 3.2, of which Debian has no package. */
const BASH = process.env['ESSAIM_TEST_BASH'] ?? 'bash'
/** A Mac's shell. Only when it is interactive and reads its input does it take a `# comment` for arguments. */
const ZSH = 'PS1= PS2= zsh --no-rcs --interactive --no-zle --no-monitor --no-prompt-sp --no-prompt-cr --err-exit'
/** Includes the build of the image. */
const COMMAND_TIMEOUT_MS = 3_600_000
const DOCKERD_TIMEOUT_MS = 300_000

export const CACHE = process.env['ESSAIM_TEST_CACHE'] ?? '/root/.cache/essaim'
/** test/laptop saves the image of the nodes here, because a build in an emulated machine would take hours. */
export const SAVED_IMAGE = join(CACHE, 'quickstart-image.tar')

const output = (program: string, ...args: readonly string[]): string =>
  execFileSync(program, args, { encoding: 'utf8' }).trim()
const findProgram = (name: string): string => output('sh', '-c', `command -v ${name}`)

export class Laptop {
  readonly #directory = mkdtempSync('/var/tmp/laptop-')
  readonly home = join(this.#directory, 'home')
  /** The only directory of the user's PATH. */
  readonly commands = join(this.#directory, 'commands')
  readonly checkout = join(this.home, 'my checkout')
  #dockerd: ChildProcess | undefined

  constructor() {
    const files = output('git', '-C', ROOT, 'ls-files', '--cached', '--others', '--exclude-standard')
    for (const file of files.split('\n'))
      if (existsSync(join(ROOT, file))) cpSync(join(ROOT, file), join(this.checkout, file))
    mkdirSync(this.commands)
    const busybox = findProgram('busybox')
    for (const name of BUSYBOX_COMMANDS) symlinkSync(busybox, join(this.commands, name))
    for (const name of SYSTEM_COMMANDS) symlinkSync(findProgram(name), join(this.commands, name))
    symlinkSync(findProgram(BASH), join(this.commands, 'bash'))
    symlinkSync(findProgram(DOCKER), join(this.commands, 'docker'))
    mkdirSync(join(this.home, '.docker/cli-plugins'), { recursive: true })
    symlinkSync(`${PROGRAMS}/cli-plugins/docker-buildx`, join(this.home, '.docker/cli-plugins/docker-buildx'))
    output('chown', '-R', `${USER_ID}:${USER_ID}`, this.home)
    output('chmod', '755', this.#directory)
    output('mount', '-t', 'tmpfs', 'tmp', '/tmp')
    const rule = `meta skuid ${USER_ID} ip daddr != 127.0.0.1 reject`
    output('nft', `table ip laptop { chain out { type filter hook output priority raw; ${rule}; }; }`)
  }

  /** With ESSAIM_TEST_DOCKER_DATA, a later run finds the cache of this one's build. */
  async startDocker(): Promise<void> {
    const data = process.env['ESSAIM_TEST_DOCKER_DATA'] ?? join(this.#directory, 'docker')
    const configuration = join(this.#directory, 'daemon.json')
    // No name server listens at that address, so lookups of registries fail immediately.
    const settings = { 'data-root': data, group: USER_ID, bip: '172.17.0.1/16', dns: ['172.17.0.1'] }
    writeFileSync(configuration, JSON.stringify(settings))
    const logFile = join(this.#directory, 'dockerd.log')
    const log = openSync(logFile, 'a')
    const dockerd = spawn('dockerd', ['--config-file', configuration], {
      env: { PATH: DOCKERD_PATH },
      stdio: ['ignore', log, log],
    })
    this.#dockerd = dockerd
    const responds = async (): Promise<boolean> => {
      assert.equal(dockerd.exitCode, null, readFileSync(logFile, 'utf8').slice(-2_000))
      return (await this.run('docker version')).status === 0
    }
    await eventually('dockerd', responds, DOCKERD_TIMEOUT_MS)
  }

  /** Imports the stand-in for debian:12-slim, because the laptop cannot reach Docker Hub. */
  async importDebian(): Promise<void> {
    if ((await this.run('docker image inspect debian:12-slim')).status === 0) return
    output(DOCKER, 'import', output(join(import.meta.dirname, 'base-image.sh')), 'debian:12-slim')
  }

  async stopDocker(): Promise<void> {
    if (this.#dockerd?.exitCode !== null) return
    this.#dockerd.kill()
    await once(this.#dockerd, 'exit')
  }

  async remove(): Promise<void> {
    await this.stopDocker()
    rmSync(this.#directory, { recursive: true, force: true })
  }

  /** Runs lines of bash as the user, in the checkout. They end at the first command that fails. */
  run(script: string, input = ''): Promise<CommandResult> {
    const user = ['--reuid', USER_ID, '--regid', USER_ID, '--clear-groups']
    const environment = ['env', '-i', '--chdir', this.checkout, `HOME=${this.home}`, `PATH=${this.commands}`]
    return runCommand('setpriv', [...user, ...environment, 'bash', '-ec', script], {
      input,
      timeoutMs: COMMAND_TIMEOUT_MS,
    })
  }

  /** Like `run`, but prints and returns the output, and asserts that the script succeeds. */
  async succeed(script: string, input = ''): Promise<string> {
    const startedMs = performance.now()
    const { status, stdout, stderr } = await this.run(script, input)
    console.log(`$ ${script}${input && ` <<< ${input}`}  # ${Math.round(performance.now() - startedMs)} ms\n${stdout}`)
    assert.equal(status, 0, `${script} ${input}\n${stdout}${stderr}`)
    return stdout
  }

  /** Like `succeed`, but pastes the lines into an interactive zsh. */
  paste(lines: string): Promise<string> {
    // Without the redirection, a command could read the later lines.
    return this.succeed(ZSH, `{\n${lines}\n} </dev/null\n`)
  }
}
