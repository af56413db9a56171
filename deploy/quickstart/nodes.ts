/** Starts and calls the quick start's nodes, whichever kind of hosts they have. */
import { request as requestHttp } from 'node:http'
import { request as requestHttps, type RequestOptions } from 'node:https'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { messageOf } from '../../src/shared/base/errors.ts'
import { addressOf, run, type Command, type Hosts, type Node } from './hosts.ts'

/** Five daemons start concurrently, possibly on a small and busy machine. */
const DAEMON_DEADLINE_MS = 180_000
const JOIN_DEADLINE_MS = 120_000
const LEADER_DEADLINE_MS = 60_000
/** A request to Docker starts a process, so most rounds of a wait only call the daemon. */
const ROUNDS_PER_HOST_CHECK = 20
const LOG_LINES = 15

/** Sends one request on a new connection. Returns undefined when it fails. */
export function get(target: RequestOptions): Promise<string | undefined> {
  const request = target.protocol === 'https:' ? requestHttps : requestHttp
  return new Promise((resolve) => {
    const call = request({ timeout: 10_000, ...target, agent: false }, (response) => {
      let text = ''
      response.on('data', (chunk: Buffer) => (text += chunk.toString()))
      response.on('close', () => resolve(response.complete && response.statusCode === 200 ? text.trim() : undefined))
    })
    call.on('error', () => resolve(undefined)).on('timeout', () => call.destroy())
    call.end()
  })
}

/** Returns the command that runs this machine's client against a node. */
export function clientOf(hosts: Hosts, node: Node): Command {
  const variables = Object.entries(hosts.environment(node)).map(([name, value]) => `${name}=${value}`)
  return ['env', '-u', 'DOCKER_CONTEXT', ...variables, join(hosts.binDir, 'essaim')]
}

/** Runs the client against a node, and returns its output. */
export async function essaim(hosts: Hosts, node: Node, ...args: readonly string[]): Promise<string> {
  try {
    return await run([...clientOf(hosts, node), ...args])
  } catch (error) {
    throw new Error(`essaim ${args.slice(0, 2).join(' ')} on ${node.name} failed: ${messageOf(error)}`)
  }
}

/** Returns the part `Swarm` of `docker info`, or undefined if the node does not respond. */
export async function readSwarm(hosts: Hosts, node: Node) {
  const text = await get({ ...hosts.api(node), path: '/info' })
  if (text === undefined) return undefined
  return (JSON.parse(text) as { Swarm: { LocalNodeState: string; ControlAvailable: boolean } }).Swarm
}

/** Returns the first manager that responds. */
export async function findManager(hosts: Hosts, nodes: readonly Node[]): Promise<Node | undefined> {
  for (const node of nodes) if ((await readSwarm(hosts, node))?.ControlAvailable === true) return node
  return undefined
}

/** @throws with the log of a daemon that does not respond */
export async function waitForDaemons(hosts: Hosts, nodes: readonly Node[]): Promise<void> {
  await Promise.all(nodes.map((node) => waitForDaemon(hosts, node)))
}

async function waitForDaemon(hosts: Hosts, node: Node): Promise<void> {
  const deadline = performance.now() + DAEMON_DEADLINE_MS
  for (let round = 1; (await get({ ...hosts.api(node), path: '/_ping' })) === undefined; round += 1) {
    const isOff = round % ROUNDS_PER_HOST_CHECK === 0 && !(await hosts.isOn(node))
    if (isOff || performance.now() > deadline)
      throw new Error(`essaimd on ${node.name} does not respond:\n${await hosts.readLog(node, LOG_LINES)}`)
    await delay(200)
  }
}

/** Waits until nodes that have just started have a leader again, if they are in a cluster. Gives up silently. */
export async function waitForLeader(hosts: Hosts, nodes: readonly Node[]): Promise<void> {
  const deadline = performance.now() + LEADER_DEADLINE_MS
  while (performance.now() < deadline) {
    const swarms = await Promise.all(nodes.map((node) => readSwarm(hosts, node)))
    if (swarms.every((swarm) => swarm?.LocalNodeState === 'inactive')) return
    for (const node of nodes) if ((await get({ ...hosts.api(node), path: '/nodes' })) !== undefined) return
    await delay(200)
  }
}

/** @throws when the node has not joined in time, or has given up */
export async function joinCluster(hosts: Hosts, node: Node, manager: Node, token: string): Promise<void> {
  const options = ['--advertise-addr', addressOf(node), '--token', token]
  try {
    await essaim(hosts, node, 'swarm', 'join', ...options, `${addressOf(manager)}:2377`)
    return
  } catch (error) {
    // The daemon continues to join after the command has given up.
    if (!messageOf(error).includes('will continue in the background')) throw error
  }
  const deadline = performance.now() + JOIN_DEADLINE_MS
  for (;;) {
    const state = (await readSwarm(hosts, node))?.LocalNodeState ?? 'pending'
    if (state === 'active') return
    if (state !== 'pending' || performance.now() > deadline)
      throw new Error(`${node.name} did not join the cluster:\n${await hosts.readLog(node, LOG_LINES)}`)
    await delay(200)
  }
}
