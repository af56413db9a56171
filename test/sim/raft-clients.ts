/** Clients that append to one list and read it, through members that may crash at any time. They record a history. */
import { sleep } from '../../src/shared/base/clock.ts'
import { hasCode } from '../../src/shared/base/errors.ts'
import { seededRandom } from '../../src/shared/base/random.ts'
import type { SimCluster, SimNode } from './cluster.ts'
import { History } from './history.ts'

const CLIENTS = 3
/** Errors that guarantee that nothing was written. */
const DEFINITE = ['not-leader', 'proposal-dropped', 'disk-full', 'proposal-too-large']

export class RaftClients {
  readonly history = new History()
  acknowledged = 0
  readonly #cluster: SimCluster
  readonly #seed: number
  #nextValue = 0
  #over = false

  constructor(cluster: SimCluster, seed: number) {
    this.#cluster = cluster
    this.#seed = seed
  }

  start(): void {
    for (let client = 0; client < CLIENTS; client += 1) void this.#client(client)
  }

  stop(): void {
    this.#over = true
  }

  async #client(client: number): Promise<void> {
    const { clock } = this.#cluster
    const random = seededRandom(this.#seed * 31 + client)
    while (!this.#over) {
      await sleep(clock, 20 + random.below(400))
      const nodes = this.#cluster.alive()
      const picked = nodes[random.below(Math.max(1, nodes.length))]
      if (picked === undefined) continue
      const leader = this.#cluster.leader()
      if (random.below(3) === 0) await this.#read(picked)
      else await this.append(random.below(8) === 0 || leader === undefined ? picked : leader)
    }
  }

  async append(node: SimNode): Promise<boolean> {
    const { clock } = this.#cluster
    this.#nextValue += 1
    const operation = this.history.append(`v${this.#nextValue}`, clock.monotonicMs())
    const outcome = await this.#within(
      onMachine(node, () => node.driver.propose(new TextEncoder().encode(operation.value))),
    )
    operation.endMs = clock.monotonicMs()
    if (outcome.kind === 'ok') {
      operation.outcome = 'ok'
      this.acknowledged += 1
    }
    if (outcome.kind === 'error' && DEFINITE.some((code) => hasCode(outcome.error, code))) operation.outcome = 'failed'
    else if (outcome.kind !== 'ok') operation.outcome = 'unknown'
    return outcome.kind === 'ok'
  }

  async #read(node: SimNode): Promise<void> {
    const { clock } = this.#cluster
    const startMs = clock.monotonicMs()
    const values = onMachine(node, () => node.driver.readIndex()).then(() => ({
      list: node.machine.values,
      length: node.machine.values.length,
    }))
    const outcome = await this.#within(values)
    if (outcome.kind === 'ok') this.history.read(startMs, clock.monotonicMs(), outcome.value.list, outcome.value.length)
  }

  /** A crashed node never responds. */
  #within<T>(
    promise: Promise<T>,
  ): Promise<{ kind: 'ok'; value: T } | { kind: 'error'; error: unknown } | { kind: 'late' }> {
    return new Promise((resolve) => {
      const timer = this.#cluster.clock.after(8000, () => resolve({ kind: 'late' }))
      promise.then(
        (value) => {
          timer.clear()
          resolve({ kind: 'ok', value })
        },
        (error: unknown) => {
          timer.clear()
          resolve({ kind: 'error', error })
        },
      )
    })
  }
}

/** A call to a paused machine waits until the machine resumes. */
function onMachine<T>(node: SimNode, call: () => Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => node.machineState.runFirst(() => void call().then(resolve, reject)))
}
