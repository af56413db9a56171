/** Carries out one `PointOrder` for the volumes of this node, and keeps the answers. */
import {
  PointFailure,
  PointGoal,
  PointResult,
  PointState,
  type PointOrder,
  type Volume,
} from '../../../proto/gen/objects.ts'
import { equalsKeptData } from '../../runtime/volume/index.ts'
import { sleep } from '../../shared/base/clock.ts'
import { conflict, hasCode, messageOf } from '../../shared/base/errors.ts'
import { SerialQueue } from '../../shared/base/lifecycle.ts'
import { requireVolume, toWanted } from '../backup/capture.ts'
import type { PointCapture } from './capture.ts'
import type { PointComponents } from './contract.ts'
import type { PointStore } from './store.ts'

export type OrderedVolume = Volume & { readonly pointOrder: PointOrder }

/** A server that fails at its start has the volume mounted for some seconds. One that stays longer may be writing. */
const UNMOUNT_WAIT = { tries: 150, pauseMs: 200 }
const USE_SNAPSHOTS = 'with the driver "replicated", a restore point needs no copy'

export const isFinal = (result: PointResult | undefined): boolean => (result?.state ?? 0) > PointState.READY
export const isDeclared = ({ pointOrder }: OrderedVolume): boolean => pointOrder.isBestEffort !== true
const keyOf = ({ id, pointOrder }: OrderedVolume): string => `${id}/${pointOrder.goal}`

interface RunParts {
  readonly store: PointStore
  readonly capture: PointCapture
  /** Called when there is a new answer. */
  changed(): void
}

export class OrderRun {
  readonly #components: PointComponents
  readonly #parts: RunParts
  readonly #abort = new AbortController()
  readonly #steps = new SerialQueue()
  /** By volume and goal. */
  readonly #results = new Map<string, PointResult>()

  constructor(components: PointComponents, parts: RunParts) {
    this.#components = components
    this.#parts = parts
  }

  /** Returns the answer to the volume's current goal; undefined if that work has not begun. */
  resultOf(volume: OrderedVolume): PointResult | undefined {
    return this.#results.get(keyOf(volume))
  }

  /** Begins the work for the goals that are new. */
  follow(volumes: readonly OrderedVolume[]): void {
    const fresh = volumes.filter((volume) => !isFinal(volume.pointOrder.result) && this.resultOf(volume) === undefined)
    for (const volume of fresh) this.#results.set(keyOf(volume), PointResult.create())
    const atStart = fresh.filter(({ pointOrder }) => pointOrder.goal === PointGoal.TAKE_AT_START)
    this.#enqueue(atStart, (open) => this.#deleteIncomplete(open))
    this.take(fresh.filter(({ pointOrder }) => pointOrder.goal === PointGoal.TAKE))
    for (const volume of fresh) {
      const { goal } = volume.pointOrder
      if (goal === PointGoal.COMPARE) this.#enqueue([volume], () => this.#compare(volume))
      else if (goal !== PointGoal.TAKE) this.#enqueue([volume], () => this.#prepare(volume, PointState.READY))
    }
  }

  /** Takes the point of these volumes at one moment. A volume that cannot be prepared does not stop the others. */
  take(volumes: readonly OrderedVolume[]): void {
    this.#enqueue(volumes, (open) => this.#deleteIncomplete(open))
    for (const volume of volumes) this.#enqueue([volume], () => this.#prepare(volume, PointState.WORKING))
    this.#enqueue(volumes, async (open) => {
      const declared = open.filter(isDeclared)
      try {
        await this.#capture(open)
      } catch (error) {
        if (declared.length === 0 || declared.length === open.length) throw error
        await this.#deleteIncomplete(open)
        // A best-effort point that has joined a declared one must not make it fail.
        await this.#fail(
          open.filter((volume) => !isDeclared(volume)),
          error,
        )
        for (const volume of declared) await this.#parts.capture.discard(volume)
        for (const volume of declared) await this.#prepare(volume, PointState.WORKING)
        await this.#capture(declared.filter((volume) => !isFinal(this.resultOf(volume))))
      }
    })
  }

  /** A crash or an error may have sealed only some volumes of a point. The others must not get a later moment under the same id. */
  async #deleteIncomplete(volumes: readonly OrderedVolume[]): Promise<void> {
    const sealed = volumes.flatMap(({ id, pointOrder }) => this.#parts.store.find(id, pointOrder.id) ?? [])
    if (sealed.length < volumes.length) for (const { data } of sealed) await this.#components.kept.delete(data)
  }

  async #capture(volumes: readonly OrderedVolume[]): Promise<void> {
    const order = (volumes.find(isDeclared) ?? volumes[0])?.pointOrder
    if (order === undefined) return
    const { id, release, maxPauseMs } = order
    await this.#parts.capture.take(volumes, { id, beforeRelease: release }, { maxPauseMs, signal: this.#abort.signal })
    for (const volume of volumes) this.#answerIfTaken(volume)
  }

  async #fail(volumes: readonly OrderedVolume[], error: unknown): Promise<void> {
    const open = volumes.filter((volume) => !isFinal(this.resultOf(volume)))
    const facts = { volumes: open.map(({ name }) => name), error: messageOf(error) }
    this.#components.logger.info(facts, 'an order for a restore point fails')
    for (const volume of open) this.#answer(volume, { state: PointState.FAILED, ...explain(error) })
    for (const volume of open) await this.#parts.capture.discard(volume)
  }

  /** Ends the work, and deletes unfinished copies. */
  end(): Promise<void> {
    this.#abort.abort(new Error('the order has ended'))
    return this.#steps.run(() => this.#parts.capture[Symbol.asyncDispose]())
  }

  /** Runs `work` in its turn, for the volumes that have no final answer by then. Its error becomes their answer. */
  #enqueue(volumes: readonly OrderedVolume[], work: (open: readonly OrderedVolume[]) => Promise<void>): void {
    void this.#steps.run(async () => {
      const open = volumes.filter((volume) => !isFinal(this.resultOf(volume)))
      if (open.length === 0 || this.#abort.signal.aborted) return
      await work(open).catch((error: unknown) => this.#fail(open, error))
    })
  }

  async #prepare(volume: OrderedVolume, state: PointState): Promise<void> {
    // An earlier process may have taken the point without reporting it.
    if (this.#answerIfTaken(volume)) return
    const { maxBytes, isBestEffort } = volume.pointOrder
    const purpose = isBestEffort ? 'best-effort point' : 'restore point'
    await this.#parts.capture.prepare(volume, { purpose, maxBytes, signal: this.#abort.signal })
    this.#answer(volume, { state })
  }

  #answerIfTaken(volume: OrderedVolume): boolean {
    const point = this.#parts.store.find(volume.id, volume.pointOrder.id)
    if (point) this.#answer(volume, { state: PointState.TAKEN, timeMs: point.timeMs, sizeBytes: point.sizeBytes })
    return point !== undefined
  }

  async #compare(volume: OrderedVolume): Promise<void> {
    const { clock, disk } = this.#components
    const { signal } = this.#abort
    using point = this.#parts.store.open(volume, volume.pointOrder.id)
    const { path } = requireVolume(disk, toWanted(volume))
    const compare = (either: AbortSignal): Promise<boolean> => equalsKeptData(point.data, path, clock, either)
    for (let tries = 1; ; tries += 1) {
      try {
        const isSame = await whileUnmounted(disk, volume.name, signal, compare)
        this.#answer(volume, { state: isSame ? PointState.UNCHANGED : PointState.CHANGED })
        return
      } catch (error) {
        // The node also mounts the volume for a moment when it prepares the next task.
        if (!hasCode(error, 'volume-in-use') || tries === UNMOUNT_WAIT.tries) throw error
      }
      await sleep(clock, UNMOUNT_WAIT.pauseMs, signal)
    }
  }

  #answer(volume: OrderedVolume, result: Partial<PointResult>): void {
    this.#results.set(keyOf(volume), PointResult.create(result))
    this.#parts.changed()
  }
}

/** Runs `work` on a volume. @throws conflict `volume-in-use` if it was mounted or removed at any time meanwhile */
export async function whileUnmounted<T>(
  disk: PointComponents['disk'],
  name: string,
  signal: AbortSignal,
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const used = new AbortController()
  const check = (): void => {
    if (disk.find(name)?.isMounted !== false)
      used.abort(conflict('volume-in-use', `a container uses volume ${name}, or it was removed`))
  }
  using cleanup = new DisposableStack()
  cleanup.defer(disk.onChange(check))
  check()
  used.signal.throwIfAborted()
  return await work(AbortSignal.any([signal, used.signal])).finally(() => used.signal.throwIfAborted())
}

function explain(error: unknown): Pick<PointResult, 'cause' | 'reason'> {
  const reason = messageOf(error)
  if (hasCode(error, 'too-large')) return { cause: PointFailure.TOO_LARGE, reason: `${reason}; ${USE_SNAPSHOTS}` }
  if (hasCode(error, 'pause-too-long'))
    return {
      cause: PointFailure.PAUSE_TOO_LONG,
      reason: `its last changes would pause its service too long; ${USE_SNAPSHOTS}`,
    }
  if (hasCode(error, 'no-space')) return { cause: PointFailure.NO_SPACE, reason }
  return { cause: hasCode(error, 'volume-changed') ? PointFailure.UNAVAILABLE : PointFailure.OTHER, reason }
}
