/**
 * Hosts that are privileged containers of Docker. containers.sh builds their image, and removes them.
 *
 * A Mac cannot reach containers at their own addresses, or use their unix sockets. So everything goes through ports
 * that Docker publishes on the loopback. Other users of the machine can connect there, and a node is root on Docker's
 * host. Therefore the Engine API demands a client certificate.
 *
 * A node is its volume. Its container is created when it starts, and again whenever the old one cannot serve:
 * `docker system prune` deletes stopped containers and their network, and the ports of a stopped one are free for
 * other programs to take.
 */
import { spawn } from 'node:child_process'
import { appendFileSync, existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import type { RequestOptions } from 'node:https'
import { join } from 'node:path'
import type { Finding } from '../../src/machines/preflight/index.ts'
import { addressOf, isFree, keepFreePorts, PREFIX, run, SHARED_DIRECTORY } from './hosts.ts'
import type { Command, Hosts, Layout, Node, Ports } from './hosts.ts'
import { POINT_AT_CLUSTER, say } from './output.ts'

const NAME = 'essaim-quickstart'
const LABEL = ['--label', 'essaim.quickstart=node']
/** Holds the network's id and the ports of a container. Docker cannot change either. */
const WIRING_LABEL = 'essaim.quickstart.wiring'
const KEYS = '/etc/essaim-keys'
const KEYS_VOLUME = `${NAME}-keys`
const SHARED_VOLUME = `${NAME}-shared`
const API_PORT = 2375
/** A node's API is published at one of these ports plus the last number of its address. */
const PUBLISHED_API_PORTS = [23_700, 23_800, 23_900, 24_000] as const
/** With its own cgroup namespace, a node takes its container's cgroup for the root. */
const MACHINE = ['--privileged', '--cgroupns', 'private', '--userns', 'host', '--pull', 'never']
const CLIENT_FILES = ['ca', 'cert', 'key'] as const

/**
 * Writes the server's key and certificate, and prints the files of `CLIENT_FILES`, with a NUL after each. The keys of
 * the authority and the client stay in /tmp, so no node can make or use a client's certificate.
 */
const CREATE_KEYS = `cd /tmp
issue() {
  name=$1
  shift
  openssl req -x509 -days 3650 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj "/CN=${NAME}-$name" \\
    -keyout "$name-key.pem" -out "$name.pem" "$@"
}
leaf='-CA ca.pem -CAkey ca-key.pem -addext basicConstraints=critical,CA:FALSE'
issue ca
issue server $leaf -addext extendedKeyUsage=serverAuth -addext subjectAltName=IP:127.0.0.1,DNS:localhost
issue client $leaf -addext extendedKeyUsage=clientAuth
cp ca.pem server.pem server-key.pem ${KEYS}
for file in ca client client-key; do cat $file.pem; printf '\\0'; done`

const DAEMON_FLAGS = [
  // Port 2376 stays free for `essaim api enable`.
  ...['--host', 'unix:///run/essaim.sock', '--host', `tcp://0.0.0.0:${API_PORT}`, '--tlsverify'],
  ...['--tlscacert', `${KEYS}/ca.pem`, '--tlscert', `${KEYS}/server.pem`, '--tlskey', `${KEYS}/server-key.pem`],
]

const docker = (...args: readonly string[]): Promise<string> => run(['docker', ...args])
const containerOf = (name: string): string => `${NAME}-${name}`

/** Returns the state and the wiring of a node's container. Undefined if it has none. */
async function findContainer({ name }: Node): Promise<{ state: string; wiring: string } | undefined> {
  const format = `{{.State}}\t{{.Label "${WIRING_LABEL}"}}`
  const line = await docker('ps', '--all', '--filter', `name=^${containerOf(name)}$`, '--format', format)
  const [state = '', wiring = ''] = line.split('\t')
  return line === '' ? undefined : { state, wiring }
}

/** Returns the id of the nodes' network. Creates it if it is missing. */
async function provideNetwork(): Promise<string> {
  const id = await docker('network', 'ls', '--quiet', '--no-trunc', '--filter', `name=^${NAME}$`)
  return id || docker('network', 'create', ...LABEL, '--subnet', `${PREFIX}.0/24`, NAME)
}

/** Docker would create a missing volume, and the node would start without its data. @throws if one is missing */
async function requireVolumes({ name }: Node): Promise<void> {
  const volumes = (await docker('volume', 'ls', '--quiet')).split('\n')
  const missing = [containerOf(name), KEYS_VOLUME, SHARED_VOLUME].find((volume) => !volumes.includes(volume))
  if (missing !== undefined)
    throw new Error(
      `${name} cannot start, because Docker no longer has the volume ${missing}. To begin again: deploy/quickstart.sh down`,
    )
}

/** Removes a node's container, if it has one. Returns the image for the next one, which has the user's files. */
async function retireContainer(node: Node): Promise<string> {
  const saved = `${NAME}:${node.name}`
  if ((await findContainer(node)) !== undefined) {
    await docker('commit', containerOf(node.name), saved)
    await docker('rm', containerOf(node.name))
  }
  return (await docker('image', 'ls', '--quiet', saved)) === '' ? NAME : saved
}

async function createContainer(node: Node, published: Ports, wiring: string, flags: readonly string[]): Promise<void> {
  await requireVolumes(node)
  const image = await retireContainer(node)
  const name = containerOf(node.name)
  await docker(
    ...['create', ...LABEL, '--label', `${WIRING_LABEL}=${wiring}`, ...MACHINE],
    ...['--name', name, '--hostname', node.name, '--restart', 'unless-stopped'],
    // The node needs five seconds to announce its shutdown, and then its containers need their grace periods.
    ...['--stop-timeout', '30'],
    ...['--network', NAME, '--ip', addressOf(node), '--network-alias', node.name],
    ...[...published].flatMap(([local, remote]) => ['--publish', `127.0.0.1:${local}:${remote}`]),
    // Layers cannot lie on the container's own overlay file system, and /run must be empty after a restart.
    ...['--volume', `${name}:/var/lib/essaim`, '--tmpfs', '/run:exec,dev,suid,mode=755'],
    ...['--volume', `${KEYS_VOLUME}:${KEYS}:ro`, '--volume', `${SHARED_VOLUME}:${SHARED_DIRECTORY}`],
    ...['--log-driver', 'local', image, 'boot', ...DAEMON_FLAGS, ...flags],
  )
}

export class ContainerHosts implements Hosts {
  readonly description = 'a container of Docker'
  readonly stateDir: string
  readonly binDir: string
  readonly examplesDir = '/usr/lib/essaim/deploy/examples'
  readonly areReachable = false
  readonly #keysDir: string

  /** @param stateDir has the files of the `essaim` command in `client` */
  constructor(stateDir: string) {
    this.stateDir = stateDir
    this.binDir = join(stateDir, 'client/bin')
    this.#keysDir = join(stateDir, 'keys')
  }

  async examine(): Promise<readonly Finding[]> {
    // The status is 1 for an unfit machine.
    const check = 'found=$(essaim system check --format json) || [ -n "$found" ]; printf %s "$found"'
    return JSON.parse(await docker('run', '--rm', ...MACHINE, NAME, 'sh', '-ec', check)) as readonly Finding[]
  }

  async create({ nodes }: Layout): Promise<void> {
    for (const volume of [KEYS_VOLUME, SHARED_VOLUME, ...nodes.map(({ name }) => containerOf(name))])
      await docker('volume', 'create', ...LABEL, volume)
    await this.#createKeys()
  }

  async #createKeys(): Promise<void> {
    // Docker would store the output, which has the client's key.
    const options = ['--rm', '--network', 'none', '--userns', 'host', '--log-driver', 'none']
    const output = await docker('run', ...options, '--volume', `${KEYS_VOLUME}:${KEYS}`, NAME, 'sh', '-ec', CREATE_KEYS)
    const texts = output.split('\0')
    mkdirSync(this.#keysDir, { mode: 0o700 })
    for (const [index, name] of CLIENT_FILES.entries())
      writeFileSync(join(this.#keysDir, `${name}.pem`), texts[index] ?? '', { mode: 0o600 })
  }

  async start(nodes: readonly Node[], layout: Layout, flags: readonly string[]): Promise<void> {
    const network = await provideNetwork()
    for (const node of nodes) {
      const container = await findContainer(node)
      // Such a container holds its ports itself.
      if (['running', 'paused', 'restarting'].includes(container?.state ?? '')) continue
      const ports = node === layout.nodes[0] ? await keepFreePorts(layout.ports) : []
      const published = new Map([[await this.#chooseApiPort(node), API_PORT], ...ports])
      const wiring = [network, ...published.keys()].join(' ')
      if (container?.wiring !== wiring) await createContainer(node, published, wiring, flags)
    }
    await docker('start', ...nodes.map(({ name }) => containerOf(name)))
  }

  /** Keeps the node's port if it is free, because terminals point at it. */
  async #chooseApiPort(node: Node): Promise<number> {
    const before = this.#readApiPort(node)
    if (await isFree(before)) return before
    const candidates = PUBLISHED_API_PORTS.map((port) => port + node.octet)
    const [port] = (await keepFreePorts(new Map(candidates.map((local) => [local, API_PORT])))).keys()
    if (port === undefined)
      throw new Error(`${node.name} needs one of the ports ${candidates.join(', ')}, but other programs have them all`)
    writeFileSync(`${this.#apiPortFileOf(node)}.new`, String(port), { flush: true })
    renameSync(`${this.#apiPortFileOf(node)}.new`, this.#apiPortFileOf(node))
    say(`Another program has port ${before}, so the API of ${node.name} moves to port ${port}.`)
    say(`If a terminal points at ${node.name}, run this there again:\n  ${POINT_AT_CLUSTER}`)
    return port
  }

  /** This file exists only if the node's API has moved. */
  #apiPortFileOf({ name }: Node): string {
    return join(this.stateDir, `api-port-${name}`)
  }

  #readApiPort(node: Node): number {
    const file = this.#apiPortFileOf(node)
    return existsSync(file) ? Number(readFileSync(file, 'utf8')) : PUBLISHED_API_PORTS[0] + node.octet
  }

  async listPorts({ name }: Node): Promise<readonly number[]> {
    return ((await docker('port', containerOf(name))).match(/\d+$/gm) ?? []).map(Number)
  }

  async stop(node: Node): Promise<void> {
    // Unlike `docker kill`, this accepts a container that is stopped already.
    if ((await findContainer(node)) !== undefined) await docker('stop', '-t', '0', containerOf(node.name))
  }

  async isOn(node: Node): Promise<boolean> {
    return (await findContainer(node))?.state === 'running'
  }

  async readLog(node: Node, lines: number): Promise<string> {
    if ((await findContainer(node)) === undefined)
      throw new Error(`the log of ${node.name} was deleted with its container: deploy/quickstart.sh start ${node.name}`)
    return run(['sh', '-c', 'docker logs --tail "$0" "$1" 2>&1', String(lines), containerOf(node.name)])
  }

  environment(node: Node): Readonly<Record<string, string>> {
    return {
      DOCKER_HOST: `tcp://127.0.0.1:${this.#readApiPort(node)}`,
      DOCKER_TLS_VERIFY: '1',
      DOCKER_CERT_PATH: this.#keysDir,
      // Later commands of the quick start need the engine that runs the nodes.
      ESSAIM_QUICKSTART_ENGINE: process.env['DOCKER_HOST'] ?? '',
    }
  }

  api(node: Node): RequestOptions {
    const files = CLIENT_FILES.map((name) => [name, readFileSync(join(this.#keysDir, `${name}.pem`))] as const)
    return { protocol: 'https:', host: '127.0.0.1', port: this.#readApiPort(node), ...Object.fromEntries(files) }
  }

  enter({ name }: Node, command: Command, hasTerminal = false): Command {
    return ['docker', 'exec', '--interactive', `--tty=${hasTerminal}`, containerOf(name), ...command]
  }

  spawnDashboard([program, ...args]: Command): void {
    const dashboard = spawn(program, args, { detached: true, stdio: 'ignore' })
    dashboard.unref()
    appendFileSync(join(this.stateDir, 'dashboard.pids'), `${String(dashboard.pid)}\n`)
  }
}
