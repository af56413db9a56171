/** Hosts that are namespaces of this machine. They need root, and run the checkout's own build. */
import { existsSync, mkdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import type { RequestOptions } from 'node:https'
import { join } from 'node:path'
import { ESSAIM_SOCKET } from '../../src/shared/base/engine-sockets.ts'
import { identify, isAlive, type ProcessIdentity } from '../../src/shared/base/process-identity.ts'
import { examine, thisMachine, type Finding } from '../../src/machines/preflight/index.ts'
import { HostNetwork, removeLeftovers } from '../hosts/index.ts'
import { addressOf, keepFreePorts, PREFIX, ROOT, run, SHARED_DIRECTORY } from './hosts.ts'
import type { Command, Hosts, Layout, Node, Ports } from './hosts.ts'

const NAME = 'essaimq'
const RUN_DIR = '/run/essaim'
const STATE_DIR = '/var/lib/essaim-quickstart'
const FORWARDING = '/proc/sys/net/ipv4/ip_forward'
const SAVED_FORWARDING = join(STATE_DIR, 'ip_forward')
const PORTS_FILE = join(STATE_DIR, 'ports.cfg')
/** Holds the `docker` command of the nodes. */
const NODE_BIN_DIR = join(STATE_DIR, 'bin')

const socketOf = ({ name }: Node): string => `${RUN_DIR}/${name}.sock`
const logOf = (name: string): string => join(STATE_DIR, name, 'essaimd.log')
/** Identifies the shell that runs the node's daemon, and later the daemon itself. */
const daemonFileOf = ({ name }: Node): string => join(STATE_DIR, name, 'daemon-process.json')

function findDaemon(node: Node): ProcessIdentity | undefined {
  if (!existsSync(daemonFileOf(node))) return undefined
  const daemon = JSON.parse(readFileSync(daemonFileOf(node), 'utf8')) as ProcessIdentity | null
  return daemon !== null && isAlive(daemon) ? daemon : undefined
}

/** Returns a configuration of HAProxy that forwards the ports to a node. */
function formatForwarding(ports: Ports, node: Node): string {
  const timeouts = ['timeout connect 5s', 'timeout client 1d', 'timeout server 1d']
  const forwards = [...ports].flatMap(([local, remote]) => [
    `listen port${local}`,
    `bind 127.0.0.1:${local}`,
    `server node ${addressOf(node)}:${remote}`,
  ])
  return ['global', 'maxconn 1000', 'defaults', 'mode tcp', 'retries 0', ...timeouts, ...forwards, ''].join('\n')
}

export class NamespaceHosts implements Hosts {
  readonly description = 'a set of namespaces'
  readonly stateDir = STATE_DIR
  readonly binDir = join(ROOT, 'bin')
  readonly examplesDir = join(ROOT, 'deploy/examples')
  readonly areReachable = true
  readonly #network = new HostNetwork({
    name: NAME,
    prefix: PREFIX,
    bridge: 'machine',
    stateDir: STATE_DIR,
    sharedRunDir: RUN_DIR,
  })

  examine(): Promise<readonly Finding[]> {
    return examine(thisMachine)
  }

  async create(): Promise<void> {
    for (const directory of [NODE_BIN_DIR, SHARED_DIRECTORY]) mkdirSync(directory, { recursive: true })
    symlinkSync(join(this.binDir, 'essaim'), join(NODE_BIN_DIR, 'docker'))
  }

  async start(nodes: readonly Node[], layout: Layout, flags: readonly string[]): Promise<void> {
    // The bridge is also missing after a reboot.
    if (!existsSync(`/sys/class/net/${this.#network.bridgeName}`)) await this.#connect(layout)
    for (const node of nodes) if (findDaemon(node) === undefined) await this.#boot(node, flags)
  }

  async listPorts(): Promise<readonly number[]> {
    return (readFileSync(PORTS_FILE, 'utf8').match(/(?<=^bind .*:)\d+$/gm) ?? []).map(Number)
  }

  async #connect({ nodes: [first], ports }: Layout): Promise<void> {
    writeFileSync(PORTS_FILE, formatForwarding(await keepFreePorts(ports), first))
    mkdirSync(RUN_DIR, { recursive: true, mode: 0o711 })
    await this.#network.start()
    // The hosts reach registries through this machine. `remove` restores the setting.
    writeFileSync(SAVED_FORWARDING, readFileSync(FORWARDING))
    writeFileSync(FORWARDING, '1')
    const rule = `ip saddr ${PREFIX}.0/24 oifname != "${this.#network.bridgeName}" masquerade`
    await run(['nft', `table ip ${NAME} { chain out { type nat hook postrouting priority srcnat; ${rule}; }; }`])
    this.#network.spawnOnMachine(['haproxy', '-f', PORTS_FILE])
  }

  async #boot(node: Node, flags: readonly string[]): Promise<void> {
    // After a crash of the daemon, its containers still run.
    await this.stop(node)
    const host = await this.#network.addHost(node.name, node.octet)
    // Each host has its own file, so that the machine's /etc/essaim has no effect.
    const configuration = join(host.stateDir, 'daemon.json')
    if (!existsSync(configuration)) writeFileSync(configuration, '{}\n')
    const daemon = host.spawn(
      [
        join(this.binDir, 'essaimd'),
        ...['--data-root', join(host.stateDir, 'data'), '--exec-root', '/run/essaimd', '--pidfile', '/run/essaimd.pid'],
        // A mount of docker.sock gets the usual socket, which is in the host's own /run.
        ...['--host', `unix://${socketOf(node)}`, '--host', `unix://${ESSAIM_SOCKET}`],
        ...['--cgroup-parent', host.cgroup, '--config-file', configuration],
        ...flags,
      ],
      { logFile: logOf(node.name) },
    )
    daemon.unref()
    writeFileSync(daemonFileOf(node), JSON.stringify(identify(daemon.pid ?? 0) ?? null))
  }

  stop({ name, octet }: Node): Promise<void> {
    return this.#network.killHost(name, octet)
  }

  async isOn(node: Node): Promise<boolean> {
    return findDaemon(node) !== undefined
  }

  readLog({ name }: Node, lines: number): Promise<string> {
    return run(['tail', '-n', String(lines), logOf(name)])
  }

  environment(node: Node): Readonly<Record<string, string>> {
    return { DOCKER_HOST: `unix://${socketOf(node)}` }
  }

  api(node: Node): RequestOptions {
    return { socketPath: socketOf(node) }
  }

  enter(node: Node, command: Command): Command {
    return [
      'nsenter',
      ...['--target', String(findDaemon(node)?.pid), '--net', '--uts', '--mount', '--', 'env'],
      `PATH=${NODE_BIN_DIR}:${this.binDir}:${process.env['PATH'] ?? ''}`,
      `DOCKER_HOST=unix://${socketOf(node)}`,
      ...command,
    ]
  }

  spawnDashboard(command: Command): void {
    this.#network.spawnOnMachine(command)
  }
}

/** Removes all such hosts and their data, also after an interrupted start. */
export async function removeNamespaceHosts(): Promise<void> {
  await removeLeftovers(NAME)
  await run(['nft', 'delete', 'table', 'ip', NAME]).catch(() => undefined)
  if (existsSync(SAVED_FORWARDING)) writeFileSync(FORWARDING, readFileSync(SAVED_FORWARDING))
  for (const directory of [STATE_DIR, RUN_DIR]) rmSync(directory, { recursive: true, force: true })
}
