/** A service with a volume. Its slot must always find every acknowledged file, and never have two containers at once. */
import assert from 'node:assert/strict'
import { replicated } from '../kit/replicated.ts'
import type { Machine } from './machine.ts'
import { containersOf } from './view.ts'

export const DATA = { name: 'data', volume: 'chaos-data' } as const

/** Each container keeps writing its task's id, also for two seconds after the stop signal. */
const SCRIPT =
  'left=-1; trap left=10 TERM; while [ $left != 0 ]; do echo $TASK >> /data/log; busybox usleep 200000; left=$((left - 1)); done'

/**
 * What each driver needs. No fault lasts as long as `wait`, so the leases are enforced, but nothing fails over, and no file
 * may be lost. A pool needs 2.5 GiB.
 */
export const DRIVERS = {
  local: { mount: 'volume-driver=local', diskSize: '512M' },
  replicated: { mount: replicated('every=1s', 'wait=10m'), diskSize: '3G' },
} as const

export type DriverName = keyof typeof DRIVERS

export const toDataFlags = (driver: DriverName): readonly string[] => [
  `--mount=source=${DATA.volume},target=/data,${DRIVERS[driver].mount}`,
  '--no-healthcheck',
  `--entrypoint=sh -c '${SCRIPT}'`,
]

/** Prints the writers in order and the files, and then adds a file durably. */
const PROBE =
  'busybox uniq /data/log; echo; ls /data; busybox dd if=/dev/null of=/data/$0 conv=fsync 2>/dev/null && echo written || true'

export class DataLedger {
  readonly #acknowledged: string[] = []
  #serial = 0

  get size(): number {
    return this.#acknowledged.length
  }

  /** Checks the volume of each container of the service on this machine, and writes to it. The machine may not answer. */
  async probe(machine: Machine): Promise<void> {
    for (const { Id, State, Labels } of await containersOf(machine).catch(() => [])) {
      if (State !== 'running' || Labels['com.docker.swarm.service.name'] !== DATA.name) continue
      this.#serial += 1
      const [file, expected] = [`file${this.#serial}`, [...this.#acknowledged]]
      const { status, stdout } = await machine.tryDocker('exec', Id, 'sh', '-c', PROBE, file)
      // A disk that has failed lists no files.
      if (status !== 0 || !stdout.endsWith('written\n')) continue
      const lines = stdout.split('\n')
      const lost = expected.filter((name) => !lines.includes(name))
      assert(lost.length === 0, `the volume on ${machine.name} is empty or old: it lacks ${lost.join(', ')}`)
      // A full disk or a power cut may leave a part of a line, which must not count as another writer.
      const writers = lines.filter((line) => /^[a-z0-9]{25}$/.test(line)).filter((id, at, all) => id !== all[at - 1])
      assert(new Set(writers).size === writers.length, `two containers wrote at the same time: ${writers.join(', ')}`)
      this.#acknowledged.push(file)
    }
  }
}
