/** Turns the readings of the metrics into the samples from which the leader estimates what services need. No I/O. */
import type { NodeSample } from '../../../../proto/gen/usage.ts'
import type { ContainerUsage, ResourceCounters } from '../../../shared/base/resource-counters.ts'
import { CpuSaturation } from './cpu-saturation.ts'
import type { NodeReading } from './sampler.ts'

export class NodeSamples {
  readonly saturation: CpuSaturation
  #previous: NodeReading | undefined
  #listener: ((sample: NodeSample) => void) | undefined

  constructor(cpuCount: number) {
    this.saturation = new CpuSaturation(cpuCount)
  }

  /** Sets the function to call with each new sample. Replaces an earlier one. */
  onSample(listener: (sample: NodeSample) => void): void {
    this.#listener = listener
  }

  add(reading: NodeReading & ContainerUsage): void {
    const previous = this.#previous ?? reading
    this.#previous = reading
    const elapsedUs = Math.max(1, reading.atMs - previous.atMs) * 1_000
    const toCpus = (before: ResourceCounters | undefined, now: ResourceCounters | undefined): number =>
      Math.max(0, (now?.cpuUs ?? 0) - (before?.cpuUs ?? 0)) / elapsedUs
    const sample = {
      tasks: [...reading.taskMemory].map(([taskId, memory]) => ({
        taskId,
        ...memory,
        cpus: toCpus(previous.containers.get(taskId), reading.containers.get(taskId)),
      })),
      otherMemoryBytes: reading.otherMemoryBytes,
      cpus: toCpus(previous.machine, reading.machine),
      diskFreeBytes: Math.max(0, reading.disk.freeBytes),
      diskTotalBytes: reading.disk.totalBytes,
    }
    this.saturation.add(sample, reading)
    this.#listener?.(sample)
  }
}
