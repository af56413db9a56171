/** What the quick start needs from its hosts. They are namespaces of this machine, or containers of Docker. */
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import type { RequestOptions } from 'node:https'
import { connect, createServer } from 'node:net'
import { join } from 'node:path'
import type { Finding } from '../../src/machines/preflight/index.ts'

export const ROOT = join(import.meta.dirname, '../..')
/** The address range for benchmarks (RFC 2544), which is not routed on the internet. */
export const PREFIX = '198.18.55'
/** A directory that all nodes share, for the tutorial's backups. */
export const SHARED_DIRECTORY = '/var/lib/essaim-quickstart/shared'
/** A firewall may drop a connection instead of refusing it. After this time, the port counts as closed. */
const CONNECT_TIMEOUT_MS = 500

export interface Node {
  readonly name: string
  /** The last number of its address. */
  readonly octet: number
}

export type Command = readonly [program: string, ...args: string[]]

/** Maps ports of this machine's loopback to ports of a node. */
export type Ports = ReadonlyMap<number, number>

/** The nodes of a quick start. */
export interface Layout {
  readonly nodes: readonly [first: Node, ...others: Node[]]
  /** These lead to the first node, except those that other programs have when it starts. */
  readonly ports: Ports
}

export interface Hosts {
  /** Completes "each node is …". */
  readonly description: string
  /** Holds the quick start's files. */
  readonly stateDir: string
  /** Holds the `essaim` command for this machine. */
  readonly binDir: string
  /** Where the nodes have deploy/examples. */
  readonly examplesDir: string
  /** Whether this machine reaches the nodes at their own addresses. */
  readonly areReachable: boolean

  /** Checks the kernel and the programs that the nodes would get. */
  examine(): Promise<readonly Finding[]>
  /** Creates the storage of the nodes, without data. */
  create(layout: Layout): Promise<void>
  /** Switches on those of `nodes` that are off. Their daemons get `flags`. Does not wait for the daemons. */
  start(nodes: readonly Node[], layout: Layout, flags: readonly string[]): Promise<void>
  /** Returns the ports of this machine that lead to the first node, which must be on. */
  listPorts(first: Node): Promise<readonly number[]>
  /** Switches a node off, as if its power failed. */
  stop(node: Node): Promise<void>
  isOn(node: Node): Promise<boolean>
  /** Returns the last lines that a node's daemon has logged. */
  readLog(node: Node, lines: number): Promise<string>
  /** Returns the variables that point `docker` and `essaim` at a node. */
  environment(node: Node): Readonly<Record<string, string>>
  /** Returns the options for a request to a node's Engine API. */
  api(node: Node): RequestOptions
  /** Returns a command that runs `command` on a node, where `docker` and `essaim` use that node. */
  enter(node: Node, command: Command, hasTerminal?: boolean): Command
  /** Starts the dashboard's command on this machine. It outlives this process, and ends with `down`. */
  spawnDashboard(command: Command): void
}

export const addressOf = ({ octet }: Node): string => `${PREFIX}.${octet}`

/** Returns a command's output. @throws with its error output, unless its status is 0 */
export function run([program, ...args]: Command, env = process.env): Promise<string> {
  return new Promise((resolve, reject) => {
    execFile(program, args, { env }, (error, stdout, stderr) => {
      if (error === null) resolve(stdout.trimEnd())
      else reject(new Error(stderr.trim() || error.message))
    }).stdin?.end()
  })
}

async function acceptsConnections(host: string, port: number): Promise<boolean> {
  const socket = connect({ host, port })
  try {
    await once(socket, 'connect', { signal: AbortSignal.timeout(CONNECT_TIMEOUT_MS) })
    return true
  } catch {
    return false
  } finally {
    socket.destroy()
  }
}

/** Returns whether no program has this port of `localhost`. */
export async function isFree(port: number): Promise<boolean> {
  // Listening is not enough of a test. macOS allows it beside a program that listens on all addresses, and clients
  // prefer a program on ::1.
  for (const host of ['127.0.0.1', '::1']) if (await acceptsConnections(host, port)) return false
  const server = createServer().listen(port, '127.0.0.1')
  try {
    await once(server, 'listening')
  } catch {
    return false
  }
  await once(server.close(), 'close')
  return true
}

export async function keepFreePorts(ports: Ports): Promise<Ports> {
  const free = new Map<number, number>()
  for (const [local, remote] of ports) if (await isFree(local)) free.set(local, remote)
  return free
}
