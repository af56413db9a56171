/**
 * Sends recognisable traffic along every path between the nodes of a cluster, and captures what their network carries.
 */
import assert from 'node:assert/strict'
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { ContainerInspect, ContainerSummary } from '../../src/shared/api-types/containers.ts'
import { eventually, runCommand, type TestCluster, type TestHost } from './cluster.ts'
import { essaim } from './volumes.ts'

export const IMAGE = 'traffic:1'
/** Text that fills every response. */
const PLAINTEXT = 'confidential'
/** Long enough for an emulated CPU. */
export const TIMEOUT_MS = 300_000

const DOMAIN = 'web.example.org'
/** Serves a page of 65 kB. Its last line names the node, so only a complete response does. */
export const SERVER = `(busybox yes ${PLAINTEXT} | busybox head -n 5000; echo $NODE) >/tmp/index.html; exec httpd -f -h /tmp`

/**
 * Runs the service `web` on every node, with a virtual IP on the overlay `back`, a published port and an HTTP route.
 */
export async function deployWeb(cluster: TestCluster, manager: TestHost): Promise<void> {
  await cluster.importDemoImage(IMAGE)
  await essaim(manager, 'http', 'enable')
  await manager.docker('network', 'create', '--driver', 'overlay', '--attachable', 'back')
  await manager.docker(
    ...['service', 'create', '--detach', '--no-resolve-image', '--name', 'web', '--mode', 'global'],
    ...['--network', 'back', '--publish', '8080:80', '--env', 'NODE={{.Node.Hostname}}'],
    ...['--label', `traefik.http.routers.web.rule=Host(\`${DOMAIN}\`)`],
    ...['--label', 'traefik.http.services.web.loadbalancer.server.port=80'],
    ...[IMAGE, 'sh', '-c', SERVER],
  )
}

export interface WebTask {
  /** Its address on the overlay `back`. */
  readonly address: string
  /** Runs a shell script in the task. It works without essaimd. */
  run(script: string): Promise<string>
}

/** Waits for the task of `web` on a node. */
export async function findWebTask(node: TestHost): Promise<WebTask> {
  // Each start of the docker client would take seconds on an emulated CPU.
  const findId = async (): Promise<string | undefined> => {
    const containers = (await node.api('GET', '/containers/json')).body as readonly ContainerSummary[]
    return containers.find(({ Names }) => Names[0]?.startsWith('/web.'))?.Id
  }
  const id = await eventually(`the task on ${node.name}`, findId, TIMEOUT_MS)
  const { State, NetworkSettings } = (await node.api('GET', `/containers/${id}/json`)).body as ContainerInspect
  const address = NetworkSettings.Networks['back']?.IPAddress ?? ''
  const enter = ['nsenter', '--target', String(State.Pid), '--net', '--mount']
  return { address, run: async (script) => (await node.host.run([...enter, '/bin/sh', '-c', script])).trim() }
}

/** Returns a script that prints the node which has served a URL, or another line after a failure. */
export const fetchScript = (url: string): string =>
  `busybox timeout 10 busybox wget -q -O - --header 'Host: ${DOMAIN}' ${url} 2>&1 | busybox tail -n 1`

/** Repeats a request until each of the nodes has responded, with no failure in between. */
async function expectResponses(
  path: string,
  nodes: readonly TestHost[],
  request: () => Promise<string>,
): Promise<void> {
  const names = nodes.map(({ name }) => name)
  const seen = new Set<string>()
  const attempt = async (): Promise<true> => {
    const response = (await request()).trim()
    if (names.includes(response)) seen.add(response)
    else seen.clear()
    assert.equal(seen.size, names.length, `responses from [${[...seen].join()}], and the last was '${response}'`)
    return true
  }
  await eventually(path, attempt, TIMEOUT_MS)
}

/** Checks that the task on each node reaches all tasks through the virtual IP. */
export async function checkVirtualIp(nodes: readonly TestHost[]): Promise<void> {
  for (const node of nodes) {
    const task = await findWebTask(node)
    await expectResponses(`the virtual IP on ${node.name}`, nodes, () => task.run(fetchScript('http://web/')))
  }
}

/**
 * Checks that a visitor of `entry` reaches the tasks on all nodes, through the routing mesh and through the HTTP route.
 */
export async function checkVisits(cluster: TestCluster, entry: TestHost, nodes: readonly TestHost[]): Promise<void> {
  for (const port of [8080, 80]) {
    const visit = ['sh', '-c', fetchScript(`http://${entry.address}:${port}/`)]
    await expectResponses(`port ${port} of ${entry.name}`, nodes, () => cluster.network.runOutside(visit))
  }
}

/** Checks the MTU of `back`, and that packets of that size and fragmented ones pass between two nodes. */
export async function checkLargePackets(from: TestHost, to: TestHost, mtu: number): Promise<void> {
  const sender = await findWebTask(from)
  const { address } = await findWebTask(to)
  const link = /dev (\S+)/.exec(await sender.run(`ip route get ${address}`))?.[1] ?? ''
  assert.equal(await sender.run(`cat /sys/class/net/${link}/mtu`), String(mtu))
  const headerBytes = 28
  for (const bytes of [mtu, mtu + 1, 20_000])
    await sender.run(`busybox ping -c 1 -W 20 -s ${bytes - headerBytes} ${address}`)
}

/** Records the packets on the hosts' network, except those between a visitor and a node. */
export class Capture implements Disposable {
  readonly #file: string
  readonly #tcpdump: ChildProcess

  private constructor(file: string, tcpdump: ChildProcess) {
    this.#file = file
    this.#tcpdump = tcpdump
  }

  static async start({ network }: TestCluster): Promise<Capture> {
    const file = join(network.options.stateDir, 'capture.pcap')
    const visits = `tcp and host ${network.gateway} and src and dst net ${network.options.prefix}.0/24`
    const options = ['-i', network.bridgeName, '-Z', 'root', '-B', '65536', '-U', '-w', file]
    const [program, ...args] = network.enterOutside(['tcpdump', ...options, `not (${visits})`])
    const tcpdump = spawn(program, args, { stdio: ['ignore', 'ignore', 'pipe'] })
    const [line] = (await once(createInterface(tcpdump.stderr), 'line')) as [string]
    assert.match(line, /listening on/)
    return new Capture(file, tcpdump)
  }

  /** Returns one line for each packet so far that matches a filter of pcap-filter(7). */
  async list(filter: string): Promise<readonly string[]> {
    assert.equal(this.#tcpdump.exitCode, null)
    const { status, stdout, stderr } = await runCommand('tcpdump', ['-Z', 'root', '-nq', '-r', this.#file, filter])
    // The last packet may be half written.
    if (status !== 0) assert.match(stderr, /truncated dump file/)
    return stdout.split('\n').filter((line) => line !== '')
  }

  hasPlaintext(): boolean {
    return readFileSync(this.#file).includes(PLAINTEXT)
  }

  [Symbol.dispose](): void {
    this.#tcpdump.kill()
  }
}
