/**
 * Lets every container write to its volumes, and checks three rules at each start:
 *
 * 1. A slot that has had data never starts on an empty or older volume.
 * 2. Two containers of one slot never run at the same time.
 * 3. Two database servers never run on the same files.
 */
import type { ClusterScene } from './cluster-scene.ts'
import type { VolumeWorker, Writer } from './volume-worker.ts'

const WRITE_PERIOD_MS = 200

export class DataChecker {
  readonly #scene: ClusterScene
  readonly #workers: readonly VolumeWorker[]
  /** The number of the last write, by `service.slot/volume`. */
  readonly #written = new Map<string, number>()

  constructor(scene: ClusterScene, workers: readonly VolumeWorker[]) {
    this.#scene = scene
    this.#workers = workers
  }

  startWriting(): void {
    this.#scene.clock.every(WRITE_PERIOD_MS, () => {
      for (const worker of this.#workers) for (const writer of worker.writers().values()) this.#write(writer)
    })
  }

  /** Call this when a container has mounted its volumes. */
  opened(worker: VolumeWorker, taskId: string, writer: Writer): void {
    const { checkers } = this.#scene
    const { slot, volumes } = writer
    for (const { name, marks } of volumes) {
      const found = marks.get(slot) ?? 0
      const written = this.#written.get(`${slot}/${name}`) ?? 0
      if (found !== written)
        checkers.found(`rule 1: ${slot} starts on ${worker.nodeId}, where ${name} has ${found} of ${written} writes`)
    }
    for (const other of this.#workers)
      for (const [otherId, { slot: otherSlot, database }] of other.writers()) {
        const overlap = `${slot} starts ${taskId} on ${worker.nodeId} while ${otherId} runs on ${other.nodeId}`
        if (database !== undefined && database === writer.database) checkers.found(`rule 3: ${overlap}`)
        else if (otherSlot === slot) checkers.found(`rule 2: ${overlap}`)
      }
    this.#write(writer)
  }

  #write({ slot, volumes }: Writer): void {
    for (const { name, marks } of volumes) {
      const number = (this.#written.get(`${slot}/${name}`) ?? 0) + 1
      this.#written.set(`${slot}/${name}`, number)
      marks.set(slot, number)
    }
  }
}
