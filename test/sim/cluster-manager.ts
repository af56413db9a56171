/** A complete manager on a simulated machine, which can be killed, paused, disconnected and powered off. */
import { generateKeyPairSync } from 'node:crypto'
import type { Clock } from '../../src/shared/base/clock.ts'
import { Faults } from '../../src/shared/base/faults.ts'
import { silentLogger } from '../../src/shared/base/logger.ts'
import { seededRandom, type Random } from '../../src/shared/base/random.ts'
import { unavailable, type EssaimError } from '../../src/shared/base/errors.ts'
import { NodeRole } from '../../proto/gen/objects.ts'
import { createManager, type Manager, type ManagerOptions } from '../../src/manager/index.ts'
import type { RelayConnector } from '../../src/manager/dispatcher/index.ts'
import type { Member, RaftStart, StateMachine } from '../../src/manager/raft/contract.ts'
import type { RaftConfiguration } from '../../src/manager/raft/core/index.ts'
import type { RaftDriver } from '../../src/manager/raft/driver/index.ts'
import {
  RotatingCredentials,
  type RpcCaller,
  type ManagerCaller,
  type ServiceDefinitionOf,
} from '../../src/manager/rpc/index.ts'
import { createLocalRaftNode } from '../kit/local-raft.ts'
import { MemoryNetwork } from '../kit/memory-network.ts'
import type { SimClock } from './clock.ts'
import { SimDisk } from './disk.ts'
import { Place, type SimChannel, type Wires } from './wires.ts'

export type Method = ServiceDefinitionOf[string]

export const KEY = new Uint8Array(32).fill(9)
/** Signs the tickets with which nodes fetch built images. No simulated node checks them. */
const TICKET_KEY = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  .privateKey.export({ type: 'pkcs8', format: 'pem' })
  .toString()
/** The same timeout as for forwarded calls between real managers. */
const FORWARD_MS = 10_000
/** Time until the process of a removed manager ends. */
const REMOVED_MS = 300

export interface ManagerOverrides {
  readonly clock: SimClock
  readonly random: Random
  readonly raftNetwork: MemoryNetwork
  readonly wires: Wires
  readonly diskLatencyMs: (raftId: number) => number
  readonly clockRate: (name: string) => number
  readonly tuning: { readonly snapshotEntries: number; readonly keptEntries: number }
  /** Returns the clock for Raft, given that of its machine. */
  toRaftClock?(clock: Clock): Clock
  managerAt(address: string): SimManager | undefined
  onCommit(manager: SimManager): void
  onFatal(manager: SimManager, error: Error): void
}

export function addressOf(nodeId: string): string {
  return `${nodeId}:2377`
}

export class SimManager {
  readonly member: Member
  readonly place: Place
  readonly disk: SimDisk
  manager: Manager | undefined
  driver: RaftDriver | undefined
  removed = false
  isStarted = false
  /** Raft is replacing the store with a snapshot. */
  isRestoring = false
  /** When this manager's group was recovered; 0 for the original group. */
  recoveredAtMs = 0
  /** The configuration that the checkers last saw. */
  seenMembers: RaftConfiguration | undefined
  readonly #around: ManagerOverrides

  constructor(around: ManagerOverrides, member: Member) {
    this.#around = around
    this.member = member
    this.place = new Place(member.nodeId)
    const { random, clock, diskLatencyMs } = around
    this.disk = new SimDisk({
      clock: this.place.machine.clock(clock),
      random,
      latencyMs: () => diskLatencyMs(member.raftId),
    })
  }

  async start(start: RaftStart, first: Pick<ManagerOptions, 'seed' | 'firstNode'> = {}): Promise<void> {
    const { clock: time, raftNetwork, clockRate, random, tuning } = this.#around
    const { place, member } = this
    this.isRestoring = false
    place.life += 1
    place.isUp = true
    place.hasPower = true
    const { life } = place
    const clock = place.machine.clock(time.skewed(clockRate(member.nodeId), () => place.lives(life)))
    const manager = createManager(
      {
        clock,
        random: seededRandom(random.below(2 ** 31)),
        logger: silentLogger,
        faults: new Faults({ clock, logger: silentLogger }),
        credentials: new RotatingCredentials({ ca: '', certificate: '', privateKey: TICKET_KEY }),
        managers: this.#caller(),
        relay: this.#relay(),
        // Only the logs of this manager's own sessions are simulated.
        connectLogs: () => this.#around.wires.open(place, place, (far) => far.close()),
        events: {
          onFatal: (error) => this.#around.onFatal(this, error),
          // The daemon stops a manager that was removed.
          onRemoved: () => {
            this.removed = true
            clock.after(REMOVED_MS, () => this.crash(false))
          },
        },
        createRaft: (stateMachine, events) =>
          (this.driver = createLocalRaftNode(
            { self: member, start, keys: { current: KEY }, segmentBytes: 64 << 10, tuning },
            {
              clock: this.#around.toRaftClock?.(clock) ?? clock,
              random: seededRandom(random.below(2 ** 31)),
              logger: silentLogger,
              disk: this.disk.mount(),
              transport: place.machine.transport(raftNetwork.transport(member, this.recoveredAtMs)),
              stateMachine: this.#withRestoreFlag(stateMachine),
              events,
              defer: (action) => queueMicrotask(action),
            },
          )),
      },
      {
        nodeId: member.nodeId,
        clusterId: 'c1',
        address: member.address,
        recoveredAtMs: this.recoveredAtMs,
        demoteOthers: start.mode === 'force-new-cluster',
        ...first,
      },
    )
    this.manager = manager
    this.#around.onCommit(this)
    await manager.start()
    if (place.lives(life)) this.isStarted = true
  }

  #withRestoreFlag(stateMachine: StateMachine): StateMachine {
    const restore: StateMachine['restore'] = async (chunks, index) => {
      this.isRestoring = true
      await stateMachine.restore(chunks, index)
      this.isRestoring = false
    }
    return { ...stateMachine, restore }
  }

  crash(power: boolean): void {
    const { place } = this
    if (!place.isUp) return
    place.isUp = false
    this.isStarted = false
    place.hasPower = !power
    place.machine.reset()
    this.#around.raftNetwork.detach(this.member.raftId)
    this.#around.wires.ended(place)
    if (power) this.disk.crash()
    else this.disk.kill()
  }

  /** Makes a call as a local user, over the unix socket. @param signal aborts when the user's program dies */
  ask(method: Method, request: unknown, signal?: AbortSignal): Promise<unknown> {
    return this.#serve(method, request, { kind: 'local' }, undefined, signal)
  }

  /** Makes a call as the node with this certificate. */
  askAs(caller: RpcCaller, method: Method, request: unknown): Promise<unknown> {
    return this.#serve(method, request, caller, undefined)
  }

  #serve(
    method: Method,
    request: unknown,
    caller: RpcCaller,
    forwardedBy: string | undefined,
    signal = new AbortController().signal,
  ): Promise<unknown> {
    const { manager } = this
    if (manager === undefined) return Promise.reject(unavailable('manager-stopping', 'there is no manager here'))
    const context = {
      caller,
      signal,
      ...(forwardedBy === undefined ? {} : { forwardedBy }),
    }
    return manager.leaderProxy.serve(method, request, context, () => {
      for (const service of [manager.control, ...manager.services]) {
        for (const [name, known] of Object.entries(service.definition)) {
          if (known.path !== method.path) continue
          const handler = service.handlers[name] as unknown as (request: unknown, call: object) => Promise<unknown>
          return handler(request, context)
        }
      }
      return Promise.reject(new Error(`${method.path} is not served`))
    })
  }

  #caller(): ManagerCaller {
    const { wires, managerAt } = this.#around
    return {
      call: (address, method, request, caller, signal) =>
        new Promise((resolve, reject) => {
          const target = managerAt(address)
          if (target === undefined) {
            reject(unavailable('rpc-failed', 'No connection established'))
            return
          }
          let accepted = false
          const near: SimChannel<{ value?: unknown; error?: EssaimError }, unknown> = wires.open(
            this.place,
            target.place,
            (far) => {
              accepted = true
              target.#serve(method, request, caller, this.member.nodeId).then(
                (value) => far.send({ value }),
                (error: unknown) => far.send({ error: error as EssaimError }),
              )
            },
          )
          const timer = this.#around.clock.after(FORWARD_MS, () => {
            reject(unavailable('rpc-failed', 'Deadline exceeded'))
            near.close()
          })
          signal.addEventListener('abort', () => {
            timer.clear()
            reject(signal.reason as Error)
            near.close()
          })
          near.onFrame((reply) => {
            timer.clear()
            if (reply.error === undefined) resolve(reply.value)
            else reject(reply.error)
            near.close()
          })
          near.onClosed(() => {
            timer.clear()
            reject(unavailable('rpc-failed', accepted ? 'the connection broke' : 'No connection established'))
          })
        }),
      close: () => undefined,
    }
  }

  #relay(): RelayConnector {
    const { wires, managerAt } = this.#around
    return {
      open: (leader) => {
        const target = managerAt(leader.address)
        if (target === undefined) throw new Error(`no manager at ${leader.address}`)
        return wires.open(this.place, target.place, (far) => {
          target.manager?.dispatcher.relay(far, { nodeId: this.member.nodeId, role: NodeRole.MANAGER })
        })
      },
    }
  }
}
