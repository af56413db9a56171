/** Keeps flows open from a network namespace, and provides an echo service for them. */
import { spawn, type ChildProcess } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { ROOT } from './cluster.ts'
import type { FlowEvent } from './flow-client.ts'

export const ECHO_PORT = 7
/** Node inside of a container that has `NODE_MOUNTS`. */
const NODE_INSIDE = '/essaim/node_modules/node/bin/node'

/**
 * Arguments of `docker service create` and `docker run` that bring this machine's Node and this project's sources into
 * a container.
 */
export const NODE_MOUNTS: readonly string[] = [
  ['/usr/lib', '/lib'],
  ['/usr/lib64', '/lib64'],
  ['/usr/lib', '/usr/lib'],
  [ROOT, '/essaim'],
].flatMap(([source, target]) => ['--mount', `type=bind,source=${source ?? ''},target=${target ?? ''},readonly`])

/** Responds with `<hostname> <client address>` over TCP and UDP. */
export const ECHO_COMMAND: readonly string[] = [
  'sh',
  '-c',
  `exec ${NODE_INSIDE} /essaim/test/integration/overlay/echo-server.ts $(hostname) ${ECHO_PORT}`,
]

export class Flows implements Disposable {
  readonly events: FlowEvent[] = []
  readonly #client: ChildProcess

  /**
   * `netns` is the path of the clients' network namespace. With `quiet`, connections are idle after the first reply.
   */
  constructor(netns: string, address: string, port: number, count: number, kind: 'talking' | 'quiet' = 'talking') {
    const args = [
      `--net=${netns}`,
      '--',
      process.execPath,
      join(ROOT, 'test/kit/flow-client.ts'),
      address,
      String(port),
      String(count),
      kind,
    ]
    this.#client = spawn('nsenter', args, { stdio: ['ignore', 'pipe', 'inherit'] })
    if (this.#client.stdout === null) throw new Error('no standard output')
    createInterface(this.#client.stdout).on('line', (line) => this.events.push(JSON.parse(line) as FlowEvent))
  }

  /** Returns the current server of each open flow. */
  servers(transport: FlowEvent['transport']): ReadonlyMap<number, string> {
    const now = new Map<number, string>()
    for (const event of this.events) {
      if (event.transport !== transport) continue
      if (event.server === undefined) now.delete(event.flow)
      else now.set(event.flow, event.server)
    }
    return now
  }

  /** Returns the flows that one of these servers responds to. */
  at(transport: FlowEvent['transport'], servers: ReadonlySet<string>): readonly number[] {
    return [...this.servers(transport)]
      .filter(([, server]) => servers.has(server))
      .map(([flow]) => flow)
      .sort((a, b) => a - b)
  }

  get ends(): readonly FlowEvent[] {
    return this.events.filter(({ ended }) => ended !== undefined)
  }

  [Symbol.dispose](): void {
    this.#client.kill('SIGKILL')
  }
}
