/** The volumes on the disk of a simulated machine. Each change takes time, and a crash comes before it or after it. */
import { hash } from 'node:crypto'
import { conflict, failedPrecondition, notFound } from '../../src/shared/base/errors.ts'
import type { Random } from '../../src/shared/base/random.ts'
import type { ClusterDisk, DiskVolume, LiveVolume, NewVolume, VolumeLock } from '../../src/runtime/volume/index.ts'

/** The content of a volume: for each slot, the number of its last write. */
export type Marks = Map<string, number>

export interface SimVolume extends DiskVolume {
  marks: Marks
  generation: number
  fingerprint: number
  /** A snapshot of the disk from just before the generation last rose. */
  earlier?: Pick<SimVolume, 'marks' | 'generation' | 'fingerprint'>
  lock: VolumeLock | undefined
  /** Ids of the tasks whose containers have it mounted. */
  readonly users: Set<string>
}

interface SimStaged {
  readonly volume: SimVolume
  readonly operationId: string
  /** What survives a power cut. */
  flushed: Marks
  sealed: boolean
}

export class SimVolumeDisk {
  readonly live = new Map<string, SimVolume>()
  readonly staged = new Map<string, SimStaged>()
  readonly #random: Random
  #listeners = new Set<(name: string) => void>()

  constructor(random: Random) {
    this.#random = random
  }

  crash(power: boolean): void {
    this.#listeners = new Set()
    if (power) for (const { volume, flushed } of this.staged.values()) volume.marks = new Map(flushed)
  }

  /** As the engine does for a new container. */
  provide(fields: NewVolume): void {
    if (this.live.has(fields.name)) return
    this.live.set(fields.name, this.#make(fields))
    this.#changed(fields.name)
  }

  mount(name: string, taskId: string): SimVolume {
    const volume = this.#need(name)
    if (volume.lock) throw failedPrecondition('volume-locked', `volume ${name} is locked`)
    volume.users.add(taskId)
    return volume
  }

  unmount(taskId: string): void {
    for (const { name, users } of this.live.values()) if (users.delete(taskId)) this.#changed(name)
  }

  /** @param later runs an action after the disk's latency, unless the process has exited by then */
  open(later: <T>(action: () => T) => Promise<T>): ClusterDisk {
    const find = (name: string): LiveVolume | undefined => {
      const volume = this.live.get(name)
      return volume && { ...volume, isMounted: volume.users.size > 0, referrers: [] }
    }
    const takeAway = (name: string): Promise<void> => later(() => void this.live.delete(this.#unmounted(name).name))
    const describe = ({ volume, operationId, sealed }: SimStaged) => ({ ...volume, operationId, sealed })
    const nothing = (): Promise<void> => Promise.resolve()
    return {
      identify: nothing,
      protect: () => undefined,
      forgetRemoved: nothing,
      removed: () => [],
      isQuarantined: () => false,
      measure: (name) =>
        later(() => ({
          bytes: 0,
          fingerprint: this.#need(name)
            .marks.values()
            .reduce((a, b) => a + b, 0),
        })),
      advance: (name, fingerprint) => later(() => this.#advance(this.#need(name), fingerprint)),
      find,
      live: () => [...this.live.keys()].flatMap((name) => find(name) ?? []),
      create: (fields) => later(() => this.provide(fields)),
      remove: takeAway,
      retire: takeAway,
      lock: (name, lock) => later(() => void ((lock ? this.#unmounted(name) : this.#need(name)).lock = lock)),
      staged: () => [...this.staged.values()].map(describe),
      stage: (fields, operationId) => later(() => describe(this.#stage(fields, operationId))),
      flush: (dataId, { seal }) => later(() => this.#flush(dataId, seal)),
      install: (dataId) => later(() => this.#install(dataId)),
      discard: (dataId) => later(() => void this.staged.delete(dataId)),
      onChange: (listener) => {
        const listeners = this.#listeners.add(listener)
        return () => listeners.delete(listener)
      },
    }
  }

  #make({ name, labels, driver }: NewVolume): SimVolume {
    const secret = `${this.#random.below(2 ** 31)}-${this.#random.below(2 ** 31)}`
    const dataId = hash('sha256', secret)
    const content = { marks: new Map(), generation: 0, fingerprint: 0 }
    return { name, labels, driver, secret, dataId, path: '', ...content, lock: undefined, users: new Set() }
  }

  #advance(volume: SimVolume, fingerprint: number): void {
    volume.earlier = { marks: new Map(volume.marks), generation: volume.generation, fingerprint: volume.fingerprint }
    volume.generation += 1
    volume.fingerprint = fingerprint
  }

  #stage(fields: NewVolume, operationId: string): SimStaged {
    const staged = { volume: this.#make(fields), operationId, flushed: new Map(), sealed: false }
    this.staged.set(staged.volume.dataId, staged)
    return staged
  }

  #flush(dataId: string, seal: boolean): void {
    const staged = this.#needStaged(dataId)
    staged.flushed = new Map(staged.volume.marks)
    staged.sealed = seal
  }

  #install(dataId: string): void {
    const { volume } = this.#needStaged(dataId)
    if (this.live.has(volume.name)) throw conflict('volume-exists', `volume ${volume.name} exists`)
    this.staged.delete(dataId)
    this.live.set(volume.name, volume)
  }

  #needStaged(dataId: string): SimStaged {
    const staged = this.staged.get(dataId)
    if (staged === undefined) throw notFound('no-such-volume', `nothing is staged as ${dataId}`)
    return staged
  }

  #need(name: string): SimVolume {
    const volume = this.live.get(name)
    if (volume === undefined) throw notFound('no-such-volume', `no such volume: ${name}`)
    return volume
  }

  #unmounted(name: string): SimVolume {
    const volume = this.#need(name)
    if (volume.users.size > 0) throw conflict('volume-in-use', `volume ${name} is in use`)
    return volume
  }

  #changed(name: string): void {
    for (const listener of this.#listeners) listener(name)
  }
}
