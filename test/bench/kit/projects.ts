/** Writes Compose projects, and runs the commands of Essaim or of Docker's Compose in them. */
import { execFileSync } from 'node:child_process'
import { randomBytes, randomInt } from 'node:crypto'
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { stringify } from 'yaml'
import { DOCKER, runCommand } from '../../kit/cluster.ts'
import { IMAGE, PLUGINS, type BenchEngine } from './engines.ts'
import { timed, type Measured } from './rounds.ts'

const COMMAND_TIMEOUT_MS = 30 * 60_000
/** Prints the CPU time of the command as the last line of the errors. */
const TIME_SCRIPT = 'cd "$0"; TIMEFORMAT="%3U %3S"; time "$@" >/dev/null'
const SERVER = { command: ['sh', '-c', 'busybox seq 100; exec sleep 1d'], stop_signal: 'KILL' }
const DOCKERIGNORE = ['.git', '**/node_modules', '**/*.log', '**/.DS_Store', '**/__pycache__', '**/*.pyc', 'tmp/*']

/** Each engine has its own project, in a directory whose name is the name of the stack. */
export class BenchProject {
  readonly engine: BenchEngine
  readonly directory: string
  readonly #home: string

  constructor(engine: BenchEngine, name: string) {
    this.engine = engine
    this.#home = join(engine.host.stateDir, 'home')
    this.directory = join(this.#home, name)
    mkdirSync(this.directory, { recursive: true })
    writeFileSync(join(this.#home, 'config.json'), JSON.stringify({ cliPluginsExtraDirs: [PLUGINS] }))
  }

  write(path: string, content: string | Buffer): void {
    mkdirSync(dirname(join(this.directory, path)), { recursive: true })
    writeFileSync(join(this.directory, path), content)
  }

  /** Runs `essaim compose` or `docker compose`. The CPU time includes the client and what it starts. */
  async compose(...args: readonly string[]): Promise<Measured> {
    const { engine } = this
    const command = [engine.kind === 'dockerd' ? DOCKER : engine.client, 'compose', ...args]
    const env = { DOCKER_HOST: `unix://${engine.socket}`, DOCKER_CONFIG: this.#home, HOME: this.#home }
    let clientSeconds = NaN
    const { seconds, cpuSeconds } = await timed(engine, async () => {
      const options = { env, timeoutMs: COMMAND_TIMEOUT_MS }
      const { status, stderr } = await runCommand('bash', ['-c', TIME_SCRIPT, this.directory, ...command], options)
      if (status !== 0) throw new Error(`${command.join(' ')} exited with status ${status}: ${stderr}`)
      const [, user, system] = /([\d.]+) ([\d.]+)\n$/.exec(stderr) ?? []
      clientSeconds = Number(user) + Number(system)
    })
    return { seconds, cpuSeconds: cpuSeconds + clientSeconds, clientSeconds }
  }

  /** Writes services `s0`, `s1` and so on, each with 20 variables. Only `s0` gets the version. */
  writeServices(count: number, version: string): void {
    const shared = Object.fromEntries(Array.from({ length: 20 }, (_, index) => [`SETTING_${index}`, `value ${index}`]))
    const services = Array.from({ length: count }, (_, index) => {
      const environment = { ...shared, VERSION: index === 0 ? version : '' }
      return [`s${index}`, { image: IMAGE, ...SERVER, environment }] as const
    })
    this.write('compose.yaml', stringify({ services: Object.fromEntries(services) }, { aliasDuplicateObjects: false }))
  }

  /** Writes a git repository with source files of up to 4 kB, twenty in each directory, and returns their paths. */
  writeSources(count: number): readonly string[] {
    const paths = Array.from({ length: count }, (_, index) => {
      const [part, module] = [index / 1_000, index / 20].map(Math.floor)
      return `src/part-${part}/module-${module}/file-${index}.js`
    })
    for (const path of paths) this.write(path, randomBytes(randomInt(2_000)).toString('hex'))
    this.write('Dockerfile', `FROM ${IMAGE}\nCOPY . /app\n`)
    this.write('.dockerignore', DOCKERIGNORE.join('\n'))
    const script =
      'git init -q && git add . && git -c gc.auto=0 -c user.name=bench -c user.email=bench@localhost commit -qm sources'
    execFileSync('sh', ['-c', script], { cwd: this.directory })
    return paths
  }

  /** Writes one service, which gets the project's directory from a mount or from its image. */
  writeApplication(way: 'mount' | 'build'): void {
    const files = way === 'mount' ? { image: IMAGE, volumes: ['.:/app:ro'] } : { build: '.' }
    this.write('compose.yaml', stringify({ services: { web: { ...files, ...SERVER } } }))
  }
}
