/**
 * Hosts that are privileged containers of Docker. containers.sh builds their image, and removes them.
 *
 * A Mac cannot reach containers at their own addresses, or use their unix sockets. So everything goes through ports
 * that Docker publishes on the loopback. Other users of the machine can connect there, and a node is root on Docker's
 * host. Therefore the Engine API demands a client certificate.
 */
import { spawn } from 'node:child_process'
import { appendFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import type { RequestOptions } from 'node:https'
import { join } from 'node:path'
import type { Finding } from '../../src/machines/preflight/index.ts'
import { addressOf, PREFIX, run, SHARED_DIRECTORY } from './hosts.ts'
import type { Command, Hosts, Node, Ports } from './hosts.ts'

const NAME = 'essaim-quickstart'
const LABEL = ['--label', 'essaim.quickstart=node']
const KEYS = '/etc/essaim-keys'
const KEYS_VOLUME = `${NAME}-keys`
const SHARED_VOLUME = `${NAME}-shared`
const API_PORT = 2375
/** A node's API is published at this port plus the last number of its address. */
const PUBLISHED_API_PORT = 23_700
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
const apiPortOf = ({ octet }: Node): number => PUBLISHED_API_PORT + octet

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

  async create(nodes: readonly Node[], ports: Ports, flags: readonly string[]): Promise<void> {
    await docker('network', 'create', ...LABEL, '--subnet', `${PREFIX}.0/24`, NAME)
    for (const volume of [KEYS_VOLUME, SHARED_VOLUME]) await docker('volume', 'create', ...LABEL, volume)
    await this.#createKeys()
    for (const node of nodes) {
      const name = containerOf(node.name)
      const published = [[apiPortOf(node), API_PORT], ...(node === nodes[0] ? ports : [])]
      await docker('volume', 'create', ...LABEL, name)
      await docker(
        ...['create', ...LABEL, ...MACHINE, '--name', name, '--hostname', node.name, '--restart', 'unless-stopped'],
        // The node needs five seconds to announce its shutdown, and then its containers need their grace periods.
        ...['--stop-timeout', '30'],
        ...['--network', NAME, '--ip', addressOf(node), '--network-alias', node.name],
        ...published.flatMap(([local, remote]) => ['--publish', `127.0.0.1:${local}:${remote}`]),
        // Layers cannot lie on the container's own overlay file system, and /run must be empty after a restart.
        ...['--volume', `${name}:/var/lib/essaim`, '--tmpfs', '/run:exec,dev,suid,mode=755'],
        ...['--volume', `${KEYS_VOLUME}:${KEYS}:ro`, '--volume', `${SHARED_VOLUME}:${SHARED_DIRECTORY}`],
        ...['--log-driver', 'local', NAME, 'boot', ...DAEMON_FLAGS, ...flags],
      )
    }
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

  async start(nodes: readonly Node[]): Promise<void> {
    await docker('start', ...nodes.map(({ name }) => containerOf(name)))
  }

  async stop({ name }: Node): Promise<void> {
    // Unlike `docker kill`, this accepts a container that is stopped already.
    await docker('stop', '-t', '0', containerOf(name))
  }

  async isOn({ name }: Node): Promise<boolean> {
    return (await docker('container', 'inspect', '--format', '{{.State.Status}}', containerOf(name))) === 'running'
  }

  readLog({ name }: Node, lines: number): Promise<string> {
    return run(['sh', '-c', 'docker logs --tail "$0" "$1" 2>&1', String(lines), containerOf(name)])
  }

  environment(node: Node): Readonly<Record<string, string>> {
    return {
      DOCKER_HOST: `tcp://127.0.0.1:${apiPortOf(node)}`,
      DOCKER_TLS_VERIFY: '1',
      DOCKER_CERT_PATH: this.#keysDir,
      // Later commands of the quick start need the engine that runs the nodes.
      ESSAIM_QUICKSTART_ENGINE: process.env['DOCKER_HOST'] ?? '',
    }
  }

  api(node: Node): RequestOptions {
    const files = CLIENT_FILES.map((name) => [name, readFileSync(join(this.#keysDir, `${name}.pem`))] as const)
    return { protocol: 'https:', host: '127.0.0.1', port: apiPortOf(node), ...Object.fromEntries(files) }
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
