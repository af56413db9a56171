/**
 * A service with a volume. Its slot must never have two containers at the same time, and always find every acknowledged
 * file. Only a failover may lose files, and only those of the time that it has reported.
 */
import assert from 'node:assert/strict'
import { HOSTNAMES_LABEL } from '../../src/shared/api-types/migration-labels.ts'
import type { SwarmVolume } from '../../src/shared/api-types/volumes.ts'
import { eventually } from '../kit/cluster.ts'
import { replicated } from '../kit/replicated.ts'
import type { Machine } from './machine.ts'
import { containersOf } from './view.ts'

export const DATA = { name: 'data', volume: 'chaos-data' } as const

/** Each container keeps writing its task's id, also for two seconds after the stop signal. */
const SCRIPT =
  'left=-1; trap left=10 TERM; while [ $left != 0 ]; do echo $TASK >> /data/log; busybox usleep 200000; left=$((left - 1)); done'

/** What each driver needs. Most faults end before `wait`, but some do not. A pool needs 2.5 GiB. */
export const DRIVERS = {
  local: { mount: 'volume-driver=local', diskSize: '512M' },
  replicated: { mount: replicated('every=1s', 'wait=15s'), diskSize: '3G' },
} as const

export type DriverName = keyof typeof DRIVERS

export const toDataFlags = (driver: DriverName): readonly string[] => [
  `--mount=source=${DATA.volume},target=/data,${DRIVERS[driver].mount}`,
  '--no-healthcheck',
  // As a service from Compose, it keeps its address from task to task.
  `--label=${HOSTNAMES_LABEL}=`,
  `--entrypoint=sh -c '${SCRIPT}'`,
]

/** Prints the writers in order and the files, and then adds a file durably. */
const PROBE =
  'busybox uniq /data/log; echo; ls /data; busybox dd if=/dev/null of=/data/$0 conv=fsync 2>/dev/null && echo written || true'

/** The managers may need this long to respond after a fault. */
const EXPLANATION_TIMEOUT_MS = 120_000

interface Acknowledgement {
  readonly file: string
  readonly container: string
  readonly atMs: number
}

interface Failover {
  /** The containers of the old owner. They may run on, cut off from their clients. */
  readonly containers: ReadonlySet<string>
  /** What they had written before this time must survive. */
  readonly sinceMs: number
}

export class DataLedger {
  /** The hostname of the volume's node, as last seen. */
  owner = ''
  readonly failovers: Failover[] = []
  readonly #machines: readonly Machine[]
  readonly #acknowledged: Acknowledgement[] = []
  /** The machine of each container that was probed. */
  readonly #containers = new Map<string, string>()
  /** When the volume was last seen on `owner`, without an operation. A takeover is decided later. */
  #ownedAtMs = 0
  #serial = 0

  constructor(machines: readonly Machine[]) {
    this.#machines = machines
  }

  get size(): number {
    return this.#acknowledged.length
  }

  /**
   * Notes where the volume is, and whether it has failed over. Removes what earlier failovers have kept, to save space.
   */
  async observe(manager: Machine): Promise<SwarmVolume | undefined> {
    const askedAtMs = performance.now()
    const volumes = await manager.get<readonly SwarmVolume[]>('/swarm/volumes')
    const volume = volumes.find(({ Name }) => Name === DATA.volume)
    if (volume === undefined || askedAtMs < this.#ownedAtMs) return volume
    const { MostLostSeconds = -1 } = volume.Replication?.LastFailover ?? {}
    if (volume.Node !== this.owner && MostLostSeconds >= 0) {
      const containers = new Set(this.#containers.keys().filter((id) => this.#containers.get(id) === this.owner))
      this.failovers.push({ containers, sinceMs: this.#ownedAtMs - MostLostSeconds * 1_000 })
    }
    if (volume.Node !== this.owner || volume.Operation === null) {
      this.owner = volume.Node
      this.#ownedAtMs = askedAtMs
    }
    for (const { ID, Name } of volumes) if (Name.includes('.lost-')) await manager.api('DELETE', `/swarm/volumes/${ID}`)
    return volume
  }

  /**
   * Checks the volume of each container of the service on this machine, and writes to it. The machine may not respond.
   */
  async probe(machine: Machine): Promise<void> {
    for (const { Id: container, State, Labels } of await containersOf(machine).catch(() => [])) {
      if (State !== 'running' || Labels['com.docker.swarm.service.name'] !== DATA.name) continue
      this.#serial += 1
      this.#containers.set(container, machine.name)
      const file = `file${this.#serial}`
      const expected = [...this.#acknowledged]
      const { status, stdout } = await machine.tryDocker('exec', container, 'sh', '-c', PROBE, file)
      // A disk that has failed lists no files.
      if (status !== 0 || !stdout.endsWith('written\n')) continue
      const atMs = performance.now()
      const lines = stdout.split('\n')
      const absent = expected.filter((each) => !lines.includes(each.file))
      if (this.#listUnexplained(container, absent).length > 0) await this.#askManagers()
      const lost = this.#listUnexplained(container, absent).map((each) => each.file)
      assert(lost.length === 0, `the volume on ${machine.name} is empty or old: it lacks ${lost.join(', ')}`)
      // A full disk or a power cut may leave a part of a line, which must not count as another writer.
      const writers = lines.filter((line) => /^[a-z0-9]{25}$/.test(line)).filter((id, at, all) => id !== all[at - 1])
      assert(new Set(writers).size === writers.length, `two containers wrote at the same time: ${writers.join(', ')}`)
      this.#acknowledged.push({ file, container, atMs })
    }
  }

  /** Returns true if one of the containers has lost its lease in a failover, which cuts it off from the network. */
  async hasFenced(containerIds: readonly string[]): Promise<boolean> {
    await this.#askManagers()
    return this.failovers.some(({ containers }) => containerIds.some((id) => containers.has(id)))
  }

  #askManagers(): Promise<SwarmVolume> {
    const ask = () => Promise.any(this.#machines.map((machine) => this.observe(machine)))
    return eventually('a manager to list the volume', ask, EXPLANATION_TIMEOUT_MS)
  }

  /**
   * Returns the absent files that no failover accounts for. The old owner of a failover lacks what the new one writes.
   */
  #listUnexplained(reader: string, absent: readonly Acknowledgement[]): readonly Acknowledgement[] {
    if (this.failovers.some(({ containers }) => containers.has(reader))) return []
    return absent.filter(
      ({ container, atMs }) =>
        !this.failovers.some(({ containers, sinceMs }) => containers.has(container) && atMs >= sinceMs),
    )
  }
}
