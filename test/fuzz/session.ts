/**
 * Runs fuzzing rounds against a cluster. After each round, the same processes must still run, listen and accept
 * writes. There must be no internal error, and the growth of logs and memory must be within limits. A flood must also
 * cost no more than `cost.ts` allows.
 */
import assert from 'node:assert/strict'
import { execFile, spawn } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { eventually, ROOT, type TestCluster, type TestHost } from '../kit/cluster.ts'
import { logLines, managerLogFile, managerState } from '../kit/manager-state.ts'
import { seededRandom } from '../../src/shared/base/random.ts'
import type { Outcome, Place, Round } from './attacker.ts'
import { findExcess, formatCost, measure, residentBytes } from './cost.ts'
import type { FloodOrder, Sent } from './flooder.ts'
import type { Flood } from './floods.ts'
import { PORTS, type PortName } from './ports.ts'

/**
 * The heaps of V8 and OpenSSL do not shrink when idle. A leak of a few KiB in each of thousands of cases exceeds this
 * limit.
 */
const MAX_GROWTH_BYTES = 192 << 20
/** Each kind of refusal may log three lines in a burst, then one in ten seconds. Each port has several kinds. */
const MAX_WARNINGS_PER_ROUND = 20
const SHOWN_ERRORS = 4

export interface FuzzParts {
  readonly cluster: TestCluster
  readonly manager: TestHost
  readonly worker: TestHost
  readonly blobPort: number
  /** The TCP listener of the Engine API on the manager's host. */
  readonly api: { readonly port: number; readonly certificate?: string; readonly key?: string }
  readonly metricsPort: number
  /** Set if the cluster serves users, the HTTP ingress and the dashboard. */
  readonly usersPort?: number
  /** A container that runs on the manager's host, and one on the worker's. */
  readonly containers: { readonly manager: string; readonly worker: string }
}

interface Baseline {
  readonly managerPid: number
  readonly raftTerm: number
  readonly daemonPid: number
  readonly managerBytes: number
  readonly daemonBytes: number
}

export class FuzzSession {
  readonly #parts: FuzzParts
  readonly #baseline: Baseline
  readonly #containerPid: string
  #writes = 0
  /** Number of lines in each log that were already checked. */
  #seen: readonly number[]
  cases = 0
  responses = 0

  private constructor(parts: FuzzParts, baseline: Baseline, containerPid: string) {
    this.#parts = parts
    this.#baseline = baseline
    this.#containerPid = containerPid
    this.#seen = this.#logs().map(({ length }) => length)
  }

  static async begin(parts: FuzzParts): Promise<FuzzSession> {
    const { pid, raftTerm } = await managerState(parts.manager)
    const daemonPid = await parts.manager.daemonPid()
    const containerPid = await parts.worker.docker('inspect', '--format', '{{.State.Pid}}', parts.containers.worker)
    return new FuzzSession(
      parts,
      { managerPid: pid, raftTerm, daemonPid, managerBytes: residentBytes(pid), daemonBytes: residentBytes(daemonPid) },
      containerPid,
    )
  }

  /** The ports that this cluster has. */
  get ports(): readonly PortName[] {
    const isTls = this.#parts.api.certificate !== undefined
    const absent: PortName[] = isTls ? ['api-tcp'] : ['api-tls', 'api-stranger']
    if (this.#parts.usersPort === undefined) absent.push('users-stranger', 'webhooks', 'dashboard')
    return (Object.keys(PORTS) as PortName[]).filter((port) => !absent.includes(port))
  }

  /** Rejects if the round finds a problem. */
  async round(port: PortName, seed: number, cases: number): Promise<void> {
    const outcome = await this.#run<Outcome>('attacker.ts', {
      port,
      seed,
      cases,
      place: this.#placeOf(port),
      facts: { nodeId: credentialsOf(this.#parts.manager).nodeId, container: this.#parts.containers.manager },
    })
    this.cases += cases
    this.responses += outcome.responses
    const found = [...outcome.serverErrors.map((each) => `responded with 500: ${each}`), ...(await this.#verdict())]
    if (found.length > 0) throw new Error(found.join('\n'))
  }

  /** Returns a line about the flood's cost. Rejects if the flood costs too much, or finds another problem. */
  async flood(port: PortName, { name, served = 0 }: Flood): Promise<string> {
    const { managerPid, daemonPid } = this.#baseline
    // DNS is served by the node of the container.
    const pids = PORTS[port].from === 'container' ? [await this.#parts.worker.daemonPid()] : [managerPid, daemonPid]
    const order = { port, place: this.#placeOf(port), flood: name }
    const [sent, cost] = await measure(pids, () => this.#run<Sent>('flooder.ts', order))
    const found = [...findExcess(cost, sent, served * sent.connections), ...(await this.#verdict())]
    if (sent.connections === 0) found.push('the port has accepted no connection')
    const line = `${name}: ${formatCost(cost, sent)}`
    if (found.length > 0) throw new Error([line, ...found].join('\n'))
    return line
  }

  /** Repeats a flood, or all floods of the port, until the result is disposed of. */
  keepFlooding(port: PortName, flood?: string): Disposable {
    const order = { port, place: this.#placeOf(port), repeats: true, ...(flood !== undefined && { flood }) }
    const [file, ...args] = this.#command('flooder.ts', order)
    const flooder = spawn(file, args, { stdio: ['ignore', 'ignore', 'inherit'], detached: true })
    return {
      [Symbol.dispose]() {
        assert.ok(flooder.pid !== undefined && flooder.exitCode === null, `the flood of ${port} has ended early`)
        process.kill(-flooder.pid, 'SIGKILL')
      },
    }
  }

  /** Returns what the program has printed. */
  async #run<Result>(program: string, order: Round | FloodOrder): Promise<Result> {
    const [file, ...args] = this.#command(program, order)
    const { stdout } = await promisify(execFile)(file, args)
    return JSON.parse(stdout) as Result
  }

  /** Returns the command that runs a program of this directory at the place from which the port is attacked. */
  #command(program: string, order: Round | FloodOrder): readonly [string, ...string[]] {
    const command = [process.execPath, join(ROOT, 'test/fuzz', program), JSON.stringify(order)]
    const { cluster, manager, worker } = this.#parts
    const { from } = PORTS[order.port]
    if (from === 'outside') return cluster.network.enterOutside(command)
    if (from === 'manager') return manager.host.enter(command)
    return worker.host.enter(['nsenter', `--net=/proc/${this.#containerPid}/ns/net`, ...command])
  }

  #placeOf(port: PortName): Place {
    const { manager, worker, api, blobPort, metricsPort, usersPort = 0 } = this.#parts
    const host = manager.address
    const shown = { stranger: {}, worker: credentialsOf(worker), manager: credentialsOf(manager), local: {} }[
      PORTS[port].identity
    ]
    switch (port) {
      case 'api-socket':
      case 'api-streams':
        return { path: manager.socket }
      case 'api-tcp':
      case 'api-tls':
        return { host: '127.0.0.1', ...api }
      case 'api-stranger':
        return { host: '127.0.0.1', port: api.port }
      case 'users-stranger':
        return { host, port: usersPort }
      case 'webhooks':
        return { host, port: 80 }
      case 'dashboard':
        return { host, port: 443 }
      case 'control-stranger':
      case 'control-worker':
      case 'control-manager':
        return { host, port: 2377, ...shown }
      case 'raft-stranger':
      case 'raft-worker':
      case 'raft-manager':
        return { host, port: 7946, ...shown }
      case 'blobs-stranger':
      case 'blobs-worker':
        return { host, port: blobPort, ...shown }
      case 'manager-socket':
        return { path: '/run/essaimd/manager.sock' }
      case 'metrics':
        return { host: '127.0.0.1', port: metricsPort }
      case 'dns-udp':
      case 'dns-tcp':
        return { host: '127.0.0.11', port: 53 }
      case 'vxlan':
        return { host, port: 4789 }
    }
  }

  async #verdict(): Promise<readonly string[]> {
    const { manager } = this.#parts
    const baseline = this.#baseline
    await this.#write()
    const { pid, raftTerm } = await managerState(manager)
    const daemon = await manager.daemonPid()
    const found: string[] = []
    if (pid !== baseline.managerPid) found.push('the manager process is another one')
    if (raftTerm !== baseline.raftTerm)
      found.push(`the only manager was deposed: term ${raftTerm} after ${baseline.raftTerm}`)
    if (daemon !== baseline.daemonPid) found.push('essaimd is another process')
    for (const port of await this.#listClosedPorts()) found.push(`the port ${port} no longer listens`)
    const grown = {
      manager: residentBytes(pid) - baseline.managerBytes,
      essaimd: residentBytes(daemon) - baseline.daemonBytes,
    }
    for (const [name, bytes] of Object.entries(grown))
      if (bytes > MAX_GROWTH_BYTES) found.push(`${name} grew by ${bytes >> 20} MiB`)
    const logs = this.#logs()
    const news = logs.flatMap((lines, which) => lines.slice(this.#seen[which]))
    this.#seen = logs.map(({ length }) => length)
    const errors = news.filter(({ level }) => level === 'error' || level === 'fatal')
    for (const line of errors.slice(0, SHOWN_ERRORS))
      found.push(`an error of ours (one of ${errors.length}): ${JSON.stringify(line).slice(0, 1_500)}`)
    const complaints = news.filter(({ level }) => level === 'warn')
    if (complaints.length > MAX_WARNINGS_PER_ROUND)
      found.push(`${complaints.length} warnings, as ${JSON.stringify(complaints.slice(-3)).slice(0, 1_000)}`)
    return found
  }

  /** Returns the manager's TCP ports that have been closed. Later rounds would test nothing there. */
  async #listClosedPorts(): Promise<readonly PortName[]> {
    const sockets = await this.#parts.manager.host.run(['ss', '--listening', '--tcp', '--numeric', '--no-header'])
    return this.ports.filter((name) => {
      const { transport, from } = PORTS[name]
      const { port } = this.#placeOf(name)
      return transport !== 'udp' && from !== 'container' && port !== undefined && !sockets.includes(`:${port} `)
    })
  }

  /** Makes a change that needs a majority of managers. */
  async #write(): Promise<void> {
    this.#writes += 1
    const body = { Name: `fuzz-${process.pid}-${this.#writes}`, Data: 'eA==' }
    const id = await eventually('a write to be served', async () => {
      const response = await this.#parts.manager.api('POST', '/v1.50/configs/create', body)
      if (response.status === 409) throw new Error('the name is taken')
      if (response.status !== 201) throw new Error(`${response.status} ${JSON.stringify(response.body)}`)
      return (response.body as { readonly ID: string }).ID
    })
    await this.#parts.manager.api('DELETE', `/v1.50/configs/${id}`)
  }

  #logs(): readonly ReturnType<typeof logLines>[] {
    const { manager, worker } = this.#parts
    return [logLines(manager, managerLogFile(manager)), logLines(manager), logLines(worker)]
  }
}

/** Yields the ports in turn, each with its own seed. */
export function* roundsOf(
  ports: readonly PortName[],
  seed: number,
): Generator<{ readonly port: PortName; readonly seed: number }> {
  const random = seededRandom(seed)
  for (;;) for (const port of ports) yield { port, seed: random.below(2 ** 31) }
}

export const replayLine = (port: PortName, seed: number, cases: number): string =>
  `npm run fuzz -- --port ${port} --seed ${seed} --rounds 1 --cases ${cases} --no-floods`

/** Reads a node's credentials from its disk. */
function credentialsOf(host: TestHost): {
  readonly certificate: string
  readonly key: string
  readonly nodeId: string
} {
  const directory = join(host.dataRoot, 'swarm/certificates')
  const certificate = readFileSync(join(directory, 'swarm-node.crt'), 'utf8')
  return { certificate, key: readFileSync(join(directory, 'swarm-node.key'), 'utf8'), nodeId: nodeIdIn(certificate) }
}

function nodeIdIn(certificate: string): string {
  return /^CN=(.+)$/m.exec(new X509Certificate(certificate).subject)?.[1] ?? ''
}
