/**
 * Runs essaimd and dockerd side by side, each on its own simulated host. The same docker client drives them.
 *
 * An engine's CPU time includes everything in its cgroup: the daemon, shims or conmon, the runtime and the containers.
 */
import type { ChildProcess } from 'node:child_process'
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmdirSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { once } from 'node:events'
import { Agent, request, type IncomingMessage } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { HostNetwork, type Host } from '../../../deploy/hosts/index.ts'
import { DOCKER, eventually, ROOT, runCommand, type CommandResult } from '../../kit/cluster.ts'

const NAME = 'essbench'
const CPU_ROOT = '/sys/fs/cgroup/cpuacct'
export const IMAGE = 'bench:1'
const NEWLINE = 10
/** After a power cut, dockerd responds only when it has cleaned up its containers. */
const START_TIMEOUT_MS = 300_000

/** `scripts/install-test-packages.sh bench` unpacks dockerd 26.1 and containerd of Debian 13 here. */
export const DOCKERD_26 = '/usr/local/lib/essaim-tests/dockerd-26/usr'

/** The same script puts buildx and Compose here. */
export const PLUGINS = '/usr/local/lib/essaim-tests/cli-plugins'

/** Another checkout of Essaim, already built. If it is set, its essaimd is the peer instead of dockerd. */
const OTHER_BUILD = process.env['ESSAIM_PEER']
export const PEER_KIND = OTHER_BUILD === undefined ? 'dockerd' : 'other'

const COMMANDS = {
  // dockerd does not encrypt its overlays either.
  essaimd: [join(ROOT, 'bin/essaimd'), '--encrypt-overlays=false'],
  other: [join(OTHER_BUILD ?? '', 'bin/essaimd')],
  dockerd: ['env', `PATH=${DOCKERD_26}/sbin:${DOCKERD_26}/bin:${process.env['PATH']}`, 'dockerd'],
}

export class BenchEngine {
  readonly kind: keyof typeof COMMANDS
  /** `BenchNetwork.startAgain` replaces it. */
  host: Host
  readonly socket: string
  readonly #agent = new Agent({ keepAlive: true, maxSockets: 4 })
  #daemon: ChildProcess | undefined

  constructor(kind: BenchEngine['kind'], host: Host, socket: string) {
    this.kind = kind
    this.host = host
    this.socket = socket
  }

  async start(): Promise<void> {
    const { host } = this
    mkdirSync(this.#cpuDirectory, { recursive: true })
    const roots = [
      '--data-root',
      join(host.stateDir, 'data'),
      '--exec-root',
      `/run/${this.kind}`,
      '--pidfile',
      `/run/${this.kind}.pid`,
    ]
    const config = join(host.stateDir, 'daemon.json')
    writeFileSync(config, '{}')
    // No name server listens at this address, so registry lookups fail immediately.
    writeFileSync(join(host.stateDir, 'etc/resolv.conf'), 'nameserver 127.0.0.1\n')
    const command = [
      ...COMMANDS[this.kind],
      ...roots,
      '--cgroup-parent',
      host.cgroup,
      '--config-file',
      config,
      '--host',
      `unix://${this.socket}`,
    ]
    const logFile = join(host.stateDir, 'daemon.log')
    this.#daemon = host.spawn(
      ['sh', '-c', `echo 0 > ${this.#cpuDirectory}/cgroup.procs; exec "$@"`, 'sh', ...command],
      {
        logFile,
      },
    )
    const responds = async (): Promise<boolean> => {
      if (this.#daemon?.exitCode !== null) throw new Error(readFileSync(logFile, 'utf8').slice(-2_000))
      return (await this.api('GET', '/_ping')).status === 200
    }
    await eventually(`${this.kind} to respond (log: ${logFile})`, responds, START_TIMEOUT_MS)
  }

  get #cpuDirectory(): string {
    return `${CPU_ROOT}${this.host.cgroup}`
  }

  /** Returns the user and system time so far, in seconds. */
  cpuSeconds(): number {
    return Number(readFileSync(join(this.#cpuDirectory, 'cpuacct.usage'), 'utf8')) / 1e9
  }

  tryDocker(...args: readonly string[]): Promise<CommandResult> {
    return runCommand(DOCKER, ['-H', `unix://${this.socket}`, ...args], { env: { DOCKER_CONFIG: '/nonexistent' } })
  }

  async docker(...args: readonly string[]): Promise<string> {
    const { status, stdout, stderr } = await this.tryDocker(...args)
    if (status !== 0) throw new Error(`${this.kind}: docker ${args.join(' ')} exited with status ${status}: ${stderr}`)
    return stdout.trim()
  }

  /** The `essaim` command of the engine's checkout. */
  get client(): string {
    return join(this.kind === 'other' ? (OTHER_BUILD ?? '') : ROOT, 'bin/essaim')
  }

  async essaim(...args: readonly string[]): Promise<void> {
    const command = ['-H', `unix://${this.socket}`, ...args]
    const { status, stderr } = await runCommand(this.client, command, { timeoutMs: 600_000 })
    if (status !== 0) throw new Error(`essaim ${args.join(' ')} exited with status ${status}: ${stderr}`)
  }

  api(method: string, path: string): Promise<{ readonly status: number; readonly body: unknown }> {
    return new Promise((resolve, reject) => {
      const call = request({ socketPath: this.socket, method, path, agent: this.#agent }, (response) => {
        let text = ''
        response.on('data', (chunk: Buffer) => (text += chunk.toString()))
        response.on('end', () => {
          const isJson = response.headers['content-type']?.startsWith('application/json') ?? false
          resolve({
            status: response.statusCode ?? 0,
            body: isJson && text !== '' ? (JSON.parse(text) as unknown) : text,
          })
        })
      })
      call.on('error', reject).end()
    })
  }

  /**
   * Subscribes to start events. `all` resolves when `count` containers have started. Events cost the engine less than
   * polling.
   */
  async containersStarted(count: number): Promise<{ readonly all: Promise<undefined>; close(): void }> {
    const filters = encodeURIComponent(JSON.stringify({ type: ['container'], event: ['start'] }))
    const call = request({ socketPath: this.socket, path: `/events?filters=${filters}`, agent: false }).end()
    const [response] = (await once(call, 'response')) as [IncomingMessage]
    const { promise, resolve } = Promise.withResolvers<undefined>()
    let started = 0
    response.on('data', (chunk: Buffer) => {
      for (const byte of chunk) if (byte === NEWLINE) started += 1
      if (started >= count) resolve(undefined)
    })
    response.on('error', () => undefined)
    return { all: promise, close: () => call.destroy() }
  }

  /** Imports an image that contains only a static busybox. */
  async importImage(archive: string): Promise<void> {
    await this.docker('image', 'import', '--change', 'CMD ["sh"]', '--change', 'ENV PATH=/bin', archive, IMAGE)
  }

  close(): void {
    this.#agent.destroy()
  }
}

export interface BenchPair extends AsyncDisposable {
  readonly ours: BenchEngine
  readonly peer: BenchEngine
  readonly image: string
  readonly directory: string
  /** Starts another essaimd on its own host, and imports the image. */
  addEssaimd(): Promise<BenchEngine>
  /** Starts another engine of the peer's kind on its own host, and imports the image. */
  addPeer(): Promise<BenchEngine>
}

/** Starts both engines and imports the image. Disposing the result removes everything. */
export async function startPair(options: { readonly peer?: boolean } = {}): Promise<BenchPair> {
  const network = await startNetwork()
  try {
    const ours = await network.add('essaimd')
    // Callers that pass `peer: false` do not use the peer.
    const peer = options.peer === false ? ours : await network.add(PEER_KIND)
    return {
      ours,
      peer,
      image: IMAGE,
      directory: network.directory,
      addEssaimd: () => network.add('essaimd'),
      addPeer: () => network.add(PEER_KIND),
      [Symbol.asyncDispose]: () => network[Symbol.asyncDispose](),
    }
  } catch (error) {
    await network[Symbol.asyncDispose]()
    throw error
  }
}

export interface BenchNetwork extends AsyncDisposable {
  readonly directory: string
  readonly hosts: HostNetwork
  /** Starts an engine on its own host, and imports the image. */
  add(kind: BenchEngine['kind']): Promise<BenchEngine>
  /** Starts an engine again after `host.kill()`. Only its disk and its count of CPU time are preserved. */
  startAgain(engine: BenchEngine): Promise<void>
}

/** Starts a network without hosts. Disposing the result removes everything. */
export async function startNetwork(): Promise<BenchNetwork> {
  const directory = mkdtempSync(join(tmpdir(), `${NAME}-`))
  const sharedRunDir = `/run/${NAME}`
  mkdirSync(sharedRunDir, { recursive: true })
  const network = new HostNetwork({
    name: NAME,
    prefix: '198.18.77',
    bridge: 'namespace',
    stateDir: directory,
    sharedRunDir,
  })
  const engines: BenchEngine[] = []
  const dispose = async (): Promise<void> => {
    for (const engine of engines) engine.close()
    await network.stop()
    removeCgroups()
    rmSync(sharedRunDir, { recursive: true, force: true })
    rmSync(directory, { recursive: true, force: true })
  }
  const add = async (kind: BenchEngine['kind'], archive: string): Promise<BenchEngine> => {
    if (kind === 'dockerd' && !existsSync(DOCKERD_26))
      throw new Error('dockerd 26.1 is missing: run scripts/install-test-packages.sh bench')
    const name = `${kind}${engines.length}`
    const engine = new BenchEngine(
      kind,
      await network.addHost(name, 11 + engines.length),
      join(sharedRunDir, `${name}.sock`),
    )
    engines.push(engine)
    await engine.start()
    await engine.importImage(archive)
    return engine
  }
  const startAgain = async (engine: BenchEngine): Promise<void> => {
    engine.host = await network.addHost(engine.host.name, Number(engine.host.address.split('.')[3]))
    await engine.start()
  }
  try {
    await network.start()
    const archive = await busyboxArchive(directory)
    return { directory, hosts: network, add: (kind) => add(kind, archive), startAgain, [Symbol.asyncDispose]: dispose }
  } catch (error) {
    await dispose()
    throw error
  }
}

/** Forms a swarm. The first `managers` nodes become its managers. */
export async function formSwarm(nodes: readonly BenchEngine[], managers = 1): Promise<void> {
  const first = nodes[0]!
  await first.docker('swarm', 'init', '--advertise-addr', first.host.address)
  for (const node of nodes.slice(1)) {
    const role = nodes.indexOf(node) < managers ? 'manager' : 'worker'
    const token = await first.docker('swarm', 'join-token', '-q', role)
    await node.docker('swarm', 'join', '--token', token, `${first.host.address}:2377`)
  }
  await eventually('all nodes to be ready', async () => {
    const states = await first.docker('node', 'ls', '--format', '{{.Status}}')
    return states.split('\n').filter((state) => state === 'Ready').length === nodes.length
  })
}

async function busyboxArchive(directory: string): Promise<string> {
  const tree = join(directory, 'tree')
  mkdirSync(join(tree, 'bin'), { recursive: true })
  const script = `cp "$(command -v busybox)" '${tree}/bin/busybox' && for name in sh sleep true cat nc wget httpd; do ln '${tree}/bin/busybox' '${tree}/bin/'$name; done && tar -C '${tree}' -cf '${directory}/image.tar' .`
  const { status, stderr } = await runCommand('sh', ['-ec', script])
  if (status !== 0) throw new Error(stderr)
  return join(directory, 'image.tar')
}

function removeCgroups(): void {
  for (const hierarchy of readdirSync('/sys/fs/cgroup')) {
    const top = `/sys/fs/cgroup/${hierarchy}/${NAME}`
    if (existsSync(top)) removeTree(top)
  }
}

function removeTree(directory: string): void {
  for (const entry of readdirSync(directory, { withFileTypes: true }))
    if (entry.isDirectory()) removeTree(join(directory, entry.name))
  rmdirSync(directory)
}
