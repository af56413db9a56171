/**
 * A complete worker with agent, assignments and task runners on a simulated machine. Containers, kernel and database
 * are fakes in memory.
 */
import { EventEmitter } from 'node:events'
import { NodeDescription, NodeRole, type Task } from '../../proto/gen/objects.ts'
import { sleep, type Clock } from '../../src/shared/base/clock.ts'
import { Faults } from '../../src/shared/base/faults.ts'
import { FEATURE_LEVEL } from '../../src/shared/base/feature-level.ts'
import { silentLogger } from '../../src/shared/base/logger.ts'
import { NODE_WENT_DOWN } from '../../src/shared/causes/node-down.ts'
import { seededRandom, type Random } from '../../src/shared/base/random.ts'
import {
  createWorker,
  taskLogs,
  type CreateWorkerFeature,
  type Executor,
  type NodeWorker,
  type TaskController,
  type WorkerComponents,
} from '../../src/worker/index.ts'
import type { ConnectDispatcher, DispatcherLink } from '../../src/worker/agent/connection.ts'
import { inlineHeartbeats } from '../../src/worker/agent/heartbeats.ts'
import type { FeatureContext, WorkerFeature } from '../../src/worker/features/contract.ts'
import { findStopSeconds } from '../../src/worker/executor/container-request.ts'
import type { AgentDatabase } from '../../src/worker/state/level-database.ts'
import { FakeExecutor } from '../kit/fake-executor.ts'
import { FakePlane } from '../kit/fake-plane.ts'
import type { SimClock } from './clock.ts'
import type { SimManager } from './cluster-manager.ts'
import { Place, type SimChannel, type Wires } from './wires.ts'

export interface WorkerContext {
  readonly clock: SimClock
  readonly random: Random
  readonly wires: Wires
  readonly clockRate: (name: string) => number
  managerAt(address: string): SimManager | undefined
  managers(): readonly { readonly nodeId: string; readonly address: string }[]
  /** Changes the frames of a session, for a planted bug. */
  readonly tamper: { hello<T>(frame: T): T; assignments<T>(nodeId: string, frame: T): T }
  onStart(worker: SimWorker, taskId: string): void
  /** Called when the agent stops a running task. */
  onStop(worker: SimWorker, taskId: string): void
  onSeen(worker: SimWorker, storeIndex: number): void
}

/** The part of `taskLinks` that a move waits for. */
const socketCounts: CreateWorkerFeature = ({ tasks, clock }) => {
  const count = async (taskId: string): Promise<void> => {
    const runner = tasks.runner(taskId)
    if (runner?.task.reportsSockets === true && runner.status.links?.sockets === undefined)
      runner.addLinks({ sockets: await runner.controller.countSockets?.() })
  }
  return {
    assigned(changes) {
      for (const { kind, key } of changes) if (kind === 'tasks') clock.after(1_000, () => void count(key))
    },
  }
}

export class SimWorker {
  readonly place: Place
  /** The machine's containers. They survive the process, and remain as stopped containers after a power failure. */
  readonly containers: FakeExecutor
  worker: NodeWorker | undefined
  /** The data plane of the current process. */
  plane = new FakePlane()
  /** How long a container takes to stop. */
  stopMs = 0
  /** Its containers end only when their timeout or grace period is over. */
  ignoresStopSignals = false
  /** The shortest time that the preparation of a task takes. */
  prepareMs = 20
  /** The shortest time that the start of a container takes. */
  startMs = 10
  /** How long it takes to notice that a task has ended. */
  exitReportMs = 0
  /** How many of the next inspections of a container fail. */
  failingInspections = 0
  /** With an address, the leader chooses the node for builds and for copies of images. */
  peerAddress = ''
  readonly #around: WorkerContext
  /** The tasks as they were at their last start. */
  readonly startedTasks = new Map<string, Task>()
  #powerCuts = 0
  #readAssigned: FeatureContext['assigned'] = () => undefined
  readonly #kept = new Map<string, Uint8Array>()

  constructor(around: WorkerContext, nodeId: string) {
    this.#around = around
    this.containers = new FakeExecutor({ clock: around.clock })
    this.place = new Place(nodeId)
  }

  get nodeId(): string {
    return this.place.name
  }

  /** Undefined until the current process has got a complete set. */
  get assigned(): ReturnType<FeatureContext['assigned']> {
    return this.#readAssigned()
  }

  async start(): Promise<void> {
    this.worker = createWorker(this.boot(), { nodeId: this.nodeId, dataRoot: '', managers: this.#around.managers() })
    await this.worker.start()
  }

  /** Starts a new process, and returns the components for its worker. */
  boot(): WorkerComponents {
    const { place } = this
    place.life += 1
    place.isUp = true
    place.hasPower = true
    const { life } = place
    const { clock: time, clockRate, random } = this.#around
    const clock = place.machine.clock(time.skewed(clockRate(place.name), () => place.lives(life)))
    const connect = this.#connect()
    this.plane = new FakePlane()
    return {
      plane: this.plane,
      credentials: { current: () => undefined, renew: () => undefined },
      clock,
      random: seededRandom(random.below(2 ** 31)),
      logger: silentLogger,
      faults: new Faults({ clock, logger: silentLogger }),
      features: [taskLogs, socketCounts, (context) => this.#observe(context)],
      executor: () => this.#executor(life, clock),
      describeNode: () => Promise.resolve(this.#description()),
      overrides: { connect, heartbeats: inlineHeartbeats(clock, connect), database: this.#database(life) },
    }
  }

  #observe({ assigned }: FeatureContext): WorkerFeature {
    this.#readAssigned = assigned
    return {}
  }

  #description(): NodeDescription {
    return NodeDescription.fromPartial({
      hostname: this.place.name,
      platform: { os: 'linux', architecture: 'x86_64' },
      resources: { nanoCpus: 8e9, memoryBytes: 2 ** 34 },
      dataPathAddress: `10.9.0.${this.place.name.slice(1)}`,
      featureLevel: FEATURE_LEVEL,
      peerAddress: this.peerAddress,
      bootId: `boot-${this.#powerCuts}`,
    })
  }

  crash(power: boolean): void {
    const { place } = this
    if (!place.isUp) return
    place.isUp = false
    place.hasPower = !power
    if (power) this.#powerCuts += 1
    place.machine.reset()
    this.#around.wires.ended(place)
    if (power)
      for (const taskId of this.running()) this.containers.exit(taskId, { exitCode: 255, error: NODE_WENT_DOWN })
  }

  /** Does what the engine does for `docker stop`. */
  stopContainer(task: Task): Promise<void> {
    return this.containers.controller(() => task).shutdown(new AbortController().signal)
  }

  running(): readonly string[] {
    return this.containers.containers.filter((taskId) => this.containers.isRunning(taskId))
  }

  #inspect(taskId: string): Promise<boolean> {
    if (this.failingInspections === 0) return Promise.resolve(this.containers.isRunning(taskId))
    this.failingInspections -= 1
    return Promise.reject(new Error('too many open files'))
  }

  /** Calls of a dead process never return. */
  #executor(life: number, clock: Clock): Executor {
    const guard = async <T>(action: () => Promise<T>): Promise<T> => {
      const result = this.place.lives(life) ? await action() : await forever<T>()
      return this.place.lives(life) ? result : forever<T>()
    }
    const { random, onStart, onStop } = this.#around
    return {
      controller: (task: () => Task): TaskController => {
        const base = this.containers.controller(task)
        const { runs } = base
        const { id } = task()
        const stopping = (): void => {
          if (this.containers.isRunning(id)) onStop(this, id)
        }
        return {
          ...base,
          ...(runs && { runs: { ...runs, read: (signal) => guard(() => runs.read(signal)) } }),
          prepare: (signal) =>
            guard(() =>
              sleep(clock, this.prepareMs + random.below(400), signal).then(() => guard(() => base.prepare(signal))),
            ),
          start: (signal) =>
            guard(() =>
              sleep(clock, this.startMs + random.below(100), signal).then(() =>
                guard(() => {
                  this.startedTasks.set(id, task())
                  onStart(this, id)
                  return base.start(signal)
                }),
              ),
            ),
          wait: (signal) =>
            guard(() =>
              this.exitReportMs > 0
                ? base.wait(signal).finally(() => sleep(clock, this.exitReportMs))
                : base.wait(signal),
            ),
          isAlive: () => guard(() => this.#inspect(id)),
          shutdown: (signal) =>
            guard(async () => {
              if (this.stopMs > 0) await sleep(clock, this.stopMs)
              if (this.ignoresStopSignals && this.containers.isRunning(id))
                await sleep(clock, findStopSeconds(task()) * 1_000)
              stopping()
              return base.shutdown(signal)
            }),
          remove: () =>
            guard(() => {
              stopping()
              return base.remove()
            }),
          facts: () => guard(() => base.facts()),
        }
      },
      leftovers: () => guard(() => this.containers.leftovers()),
      removeLeftover: (taskId) =>
        guard(() => {
          if (this.containers.isRunning(taskId)) onStop(this, taskId)
          this.containers.exit(taskId, { exitCode: 137, error: '' })
          return this.containers.removeLeftover(taskId)
        }),
    }
  }

  /** A batch is stored after its latency, unless the process exits before that. */
  #database(life: number): AgentDatabase {
    const kept = this.#kept
    const { clock, onSeen } = this.#around
    return {
      open: () => Promise.resolve(),
      close: () => Promise.resolve(),
      iterator: async function* () {
        yield* [...kept].sort(([a], [b]) => (a < b ? -1 : 1))
      },
      isCorruption: () => false,
      remove: () => {
        kept.clear()
        return Promise.resolve()
      },
      batch: async (operations) => {
        await new Promise<void>((resolve) => clock.after(1, resolve))
        if (!this.place.lives(life)) await forever()
        for (const operation of operations) {
          if (operation.type === 'del') kept.delete(operation.key)
          else kept.set(operation.key, operation.value)
          if (operation.type === 'put' && operation.key === 'fact:seen')
            onSeen(this, Number(Buffer.from(operation.value).toString()))
        }
      },
    }
  }

  #connect(): ConnectDispatcher {
    const { wires, managerAt, tamper } = this.#around
    const caller = { nodeId: this.nodeId, role: NodeRole.WORKER }
    return (address): DispatcherLink => {
      const streams: AgentStream[] = []
      const open = (kind: 'session' | 'heartbeat'): AgentStream => {
        const target = managerAt(address)
        const channel =
          target &&
          wires.open(this.place, target.place, (far) => target.manager?.dispatcher[kind](far as never, caller))
        const stream = new AgentStream(channel, {
          up: tamper.hello,
          down: (frame) => tamper.assignments(this.nodeId, frame),
        })
        streams.push(stream)
        return stream
      }
      return {
        session: () => open('session') as never,
        heartbeat: () => open('heartbeat') as never,
        isConnected: () => managerAt(address)?.place.isUp === true,
        close: () => {
          for (const stream of streams) stream.cancel()
        },
      }
    }
  }
}

/** The part of a grpc-js stream that the agent uses. */
class AgentStream extends EventEmitter {
  readonly #channel: SimChannel<unknown, unknown> | undefined
  readonly #up: (frame: unknown) => unknown

  constructor(
    channel: SimChannel<unknown, unknown> | undefined,
    pass: { up(frame: unknown): unknown; down(frame: unknown): unknown },
  ) {
    super()
    this.#channel = channel
    this.#up = pass.up
    if (channel === undefined) queueMicrotask(() => this.emit('error', new Error('No connection established')))
    channel?.onFrame((frame) => this.emit('data', pass.down(frame)))
    channel?.onClosed((reason) => {
      if (reason === 'reset' || channel.error !== undefined)
        this.emit('error', channel.error ?? new Error('the connection was reset'))
      else this.emit('end')
    })
  }

  write(frame: unknown): boolean {
    this.#channel?.send(this.#up(frame))
    return true
  }

  end(): void {
    this.#channel?.close()
  }

  cancel(): void {
    this.#channel?.close()
  }
}

function forever<T>(): Promise<T> {
  return new Promise(() => undefined)
}
