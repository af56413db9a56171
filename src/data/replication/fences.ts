/** Gives the leases of this node's volumes to the kernel, which cuts the network of their containers when one ends. */
import { failedPrecondition, messageOf } from '../../shared/base/errors.ts'
import { newLocalId } from '../../shared/base/ids.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import type { FenceChange } from '../../overlay/contract.ts'
import type { ReplicationComponents } from './contract.ts'
import type { HeldVolume, Holdings } from './holdings.ts'
import { isInTime, planFence, renewalPeriodMs } from '../../shared/replication/index.ts'

export const ESCAPES_FENCE =
  'a container on the network of the host or of another container, or with CAP_NET_ADMIN, cannot be paused for a ' +
  'failover: give the volume the option failover=manual'

/** On a busy machine, a timeout may reach the kernel too late. */
const ADMISSION_TRIES = 5
/** Closes a fence. To the kernel, 0 would mean for ever. */
const AT_ONCE_MS = 1

/** What the kernel has for one container. */
interface Fence {
  /** No packet passes after this time. NaN until this process has set the fence. */
  untilMs: number
  /** The timers that this process has started and not deleted. An earlier process leaves one, which is harmless. */
  timers: string[]
  /** Why the kernel has refused the last change. */
  refusal?: string
}

interface Wanted {
  deadlineMs: number
  /** The kernel is not called for a smaller gain. */
  stepMs: number
}

export class Fences {
  readonly #components: ReplicationComponents
  readonly #holdings: Holdings
  readonly #fences = new Map<string, Fence>()
  readonly #passes = new SerialQueue()
  #waiting: Promise<void> | undefined

  constructor(components: ReplicationComponents, holdings: Holdings) {
    this.#components = components
    this.#holdings = holdings
  }

  /** Makes the kernel follow the members' deadlines. Does not reject: the next renewal tries again. */
  enforce(): Promise<void> {
    this.#waiting ??= this.#passes.run(async () => {
      this.#waiting = undefined
      await this.#pass().catch((error: unknown) => {
        this.#components.logger.warn({ error: messageOf(error) }, 'cannot give leases to the kernel')
      })
    })
    return this.#waiting
  }

  /**
   * Fences a container whose program does not run yet.
   *
   * @throws failed-precondition `no-fence`
   */
  async admit(containerId: string, holdings: readonly HeldVolume[]): Promise<void> {
    if (this.#components.plane.sandbox(containerId) === undefined) return
    // The container may have run before, in another namespace.
    await this.#passes.run(async () => this.#fences.delete(containerId))
    for (let tries = 0; tries < ADMISSION_TRIES; tries += 1) {
      await this.enforce()
      const deadlineMs = Math.min(...holdings.map(({ member }) => member.deadlineMs()))
      if ((this.#fences.get(containerId)?.untilMs ?? Number.NaN) <= deadlineMs) return
    }
    throw failedPrecondition('no-fence', 'cannot give the lease of its replicated volume to the kernel')
  }

  async #pass(): Promise<void> {
    const wanted = new Map<string, Wanted>()
    const volumes = this.#holdings.owned().flatMap((holding) => {
      const { member } = holding
      const referrers = this.#holdings.findData(holding)?.referrers
      return referrers
        ? [{ holding, member, referrers, version: member.record.version, deadlineMs: member.deadlineMs() }]
        : []
    })
    for (const { member, referrers, deadlineMs } of volumes)
      for (const id of referrers) {
        const stepMs = renewalPeriodMs(member.record.terms?.leaseMs ?? 0) / 2
        if (deadlineMs <= (wanted.get(id)?.deadlineMs ?? Infinity)) wanted.set(id, { deadlineMs, stepMs })
      }
    const unfenced = await this.#findUnfenced(wanted)
    const connected = new Map([...wanted].filter(([id]) => this.#components.plane.sandbox(id) !== undefined))
    for (const id of this.#fences.keys()) if (!connected.has(id)) this.#fences.delete(id)
    await this.#apply(connected)
    for (const { holding, member, referrers, version, deadlineMs } of volumes) {
      const escapes = member.owesAcknowledgement && referrers.some((id) => unfenced.has(id))
      const fences = referrers.flatMap((id) => this.#fences.get(id) ?? [])
      holding.fenceProblem = escapes ? ESCAPES_FENCE : (fences.find(({ refusal }) => refusal)?.refusal ?? '')
      if (!escapes && fences.every(({ untilMs }) => untilMs <= deadlineMs)) member.markEnforced(version)
    }
  }

  /** Returns the running containers that no fence holds. They were started before their volume needed a lease. */
  async #findUnfenced(wanted: ReadonlyMap<string, Wanted>): Promise<ReadonlySet<string>> {
    const unfenced = new Set<string>()
    if (!this.#holdings.owned().some(({ member }) => member.owesAcknowledgement)) return unfenced
    for (const id of wanted.keys()) {
      const facts = await this.#components.describeContainer(id)
      if (facts?.isRunning === true && facts.escapesFence) unfenced.add(id)
    }
    return unfenced
  }

  async #apply(wanted: ReadonlyMap<string, Wanted>): Promise<void> {
    const { clock } = this.#components
    const starts: (Extract<FenceChange, { do: 'start' }> & { readonly deadlineMs: number })[] = []
    const removals: FenceChange[] = []
    for (const [containerId, { deadlineMs, stepMs }] of wanted) {
      const fence = this.#fences.get(containerId) ?? { untilMs: Number.NaN, timers: [] }
      this.#fences.set(containerId, fence)
      const { untilMs } = fence
      if (deadlineMs === untilMs || (deadlineMs > untilMs && deadlineMs < untilMs + stepMs)) continue
      // Without a lease, a timer of the kernel runs out by itself. It may be a long one of the previous process.
      const timeoutMs = planFence(deadlineMs, clock.monotonicMs()) ?? (untilMs === Infinity ? AT_ONCE_MS : undefined)
      if (deadlineMs === Infinity) removals.push({ containerId, do: 'remove' })
      else if (timeoutMs !== undefined)
        starts.push({ containerId, do: 'start', timer: newLocalId().slice(0, 12), timeoutMs, deadlineMs })
    }
    for (const { containerId } of await this.#change(removals))
      this.#fences.set(containerId, { untilMs: Infinity, timers: [] })
    const started = await this.#change(starts)
    const startedByMs = clock.monotonicMs()
    const uses = started.flatMap(({ containerId, timer, timeoutMs, deadlineMs }) => {
      const timers = this.#fences.get(containerId)?.timers ?? []
      const unusedTimers = [...timers]
      timers.push(timer)
      const isUsable = timeoutMs === AT_ONCE_MS || isInTime(deadlineMs, timeoutMs, startedByMs)
      return isUsable ? [{ containerId, do: 'use' as const, timer, unusedTimers, deadlineMs }] : []
    })
    for (const { containerId, timer, deadlineMs } of await this.#change(uses))
      this.#fences.set(containerId, { untilMs: deadlineMs, timers: [timer] })
  }

  /** Returns the changes that were made. */
  async #change<Change extends FenceChange>(changes: readonly Change[]): Promise<readonly Change[]> {
    const failures = changes.length === 0 ? [] : await this.#components.plane.changeFences(changes)
    return changes.filter(({ containerId }, index) => {
      const error = failures[index]
      if (error === undefined) return true
      this.#components.logger.warn({ container: containerId, error }, 'cannot give a lease to the kernel')
      const { untilMs = Number.NaN } = this.#fences.get(containerId) ?? {}
      const refusal = `its node cannot give the lease to the kernel: ${error.message}`
      // Its namespace may be a new one, in which the timers cannot be deleted.
      this.#fences.set(containerId, { untilMs, timers: [], refusal })
      return false
    })
  }
}
