/** Checks that the ports for traffic between nodes are free, or already used by Essaim. */
import { fit, limited, type Check, type CheckResult } from './contract.ts'

const LISTEN = '0A'
const OURS = /\/dist\/(essaimd|manager)\.js\b/

/**
 * Returns the inode of the socket that is bound to a port of this machine, or undefined when there is none.
 *
 * @param tables texts of /proc/net/{tcp,tcp6} or /proc/net/{udp,udp6}, in the format of proc(5)
 */
export function boundSocket(port: number, protocol: 'tcp' | 'udp', ...tables: readonly string[]): string | undefined {
  const hex = port.toString(16).toUpperCase().padStart(4, '0')
  const rows = tables.flatMap((table) => table.split('\n').map((line) => line.trim().split(/\s+/)))
  return rows.find(
    ([, local = '', , state]) => local.endsWith(`:${hex}`) && (protocol === 'udp' || state === LISTEN),
  )?.[9]
}

/**
 * @param holder command line of the process that uses the port, or undefined for the kernel: VXLAN devices have sockets
 * without a process
 */
export function assessPort(bound: boolean, holder: string | undefined, otherwise: string): CheckResult {
  if (!bound) return fit('free')
  if (holder === undefined) return fit('in use by the kernel')
  return OURS.test(holder) ? fit('in use by essaimd') : limited(`in use by ${holder}`, otherwise)
}

const port = (number: number, protocol: 'tcp' | 'udp', purpose: string, otherwise: string): Check => ({
  name: `port ${number}/${protocol}`,
  purpose,
  run(machine) {
    const inode = boundSocket(
      number,
      protocol,
      machine.read(`/proc/net/${protocol}`) ?? '',
      machine.read(`/proc/net/${protocol}6`) ?? '',
    )
    return assessPort(inode !== undefined, inode === undefined ? undefined : machine.holderOf(inode), otherwise)
  },
})

/**
 * Checks that essaimd and dockerd do not share a bridge. If Docker has created docker0 first, essaimd uses another
 * bridge. But if essaimd has created it, a later dockerd uses it too.
 *
 * @param pid process id of dockerd, or undefined when it does not run
 * @param bridge output of `ip -o link` for docker0
 */
export function assessDocker(pid: string | undefined, bridge: string): CheckResult {
  if (pid === undefined) return fit('no dockerd runs here')
  if (!bridge.includes('alias essaim ')) return fit(`dockerd runs here, too (process ${pid}), with a bridge of its own`)
  return limited(
    `dockerd (process ${pid}) started later and also uses docker0: containers of both get the same addresses`,
    'restart the machine, or set "bridge": "essaim0" in /etc/essaim/daemon.json and restart essaimd and its containers',
  )
}

const DOCKER: Check = {
  name: 'other engines',
  purpose: 'the bridge docker0 and its addresses',
  async run(machine) {
    const pid = await machine.ask('pgrep', '--exact', 'dockerd')
    return assessDocker(pid, (await machine.ask('ip', '-o', 'link', 'show', 'docker0')) ?? '')
  },
}

export const PORTS: readonly Check[] = [
  port(2377, 'tcp', 'managers: joining and control', 'swarm init --listen-addr ADDRESS:PORT'),
  port(2378, 'tcp', 'images between nodes; exec and logs of tasks', '"node-port" in daemon.json'),
  port(7946, 'tcp', 'managers: Raft', 'stop the program that uses it, or make this node a worker'),
  port(4789, 'udp', 'overlay networks (VXLAN)', 'swarm init --data-path-port PORT'),
  port(
    4790,
    'udp',
    'encrypted overlay networks (WireGuard)',
    'swarm init --data-path-port PORT; WireGuard uses PORT + 1',
  ),
  DOCKER,
]
