/**
 * Planted bugs, which show that the simulator finds them. Each wraps a component or replaces a method of one instance.
 * Production code knows nothing of them.
 */
import type { RaftDriver } from '../../src/manager/raft/driver/index.ts'
import type { RaftCore } from '../../src/manager/raft/core/index.ts'
import { committedIndex } from '../../src/manager/raft/core/quorum.ts'
import type { Disk, DiskFile } from '../../src/manager/raft/log/index.ts'

export const RAFT_PLANTS = [
  /** A vote is sent before it is synced. */
  'unsynced-vote',
  /** Entries are acknowledged before they are synced. */
  'early-acknowledgement',
  /** An entry of an earlier term counts as committed once a majority has it (paper, figure 8). */
  'commit-by-counting',
  /** A leader responds to a read without asking whether it still leads. */
  'read-without-quorum',
  /** Snapshots do not contain the members. */
  'snapshot-without-membership',
  /** A second membership change is appended while the first is under way. */
  'overlapping-membership-change',
] as const

/** Bugs that only the cluster simulation can find. */
export const CLUSTER_PLANTS = [
  /** A manager does not wait until it has what the agent has seen, and the agent accepts the older assignments. */
  'stale-assignments',
] as const

export type Plant = (typeof RAFT_PLANTS)[number] | (typeof CLUSTER_PLANTS)[number]

export function plantNamed(name: string): Plant {
  const plant = [...RAFT_PLANTS, ...CLUSTER_PLANTS].find((known) => known === name)
  if (plant === undefined)
    throw new Error(`no mistake is called ${name}: ${[...RAFT_PLANTS, ...CLUSTER_PLANTS].join(', ')}`)
  return plant
}

/** Applies a planted bug to one node's disk and driver. */
export class Planted {
  readonly #plant: Plant | undefined
  #isVoteOnly = false

  constructor(plant: Plant | undefined) {
    this.#plant = plant
  }

  disk(disk: Disk): Disk {
    if (this.#plant !== 'unsynced-vote' && this.#plant !== 'early-acknowledgement') return disk
    return {
      ...disk,
      create: async (name, zeroBytes) => this.#file(await disk.create(name, zeroBytes)),
      open: async (name) => this.#file(await disk.open(name)),
    }
  }

  #file(file: DiskFile): DiskFile {
    const skipsSync = (): boolean => this.#plant === 'early-acknowledgement' || this.#isVoteOnly
    return { ...file, write: (offset, data, durable) => file.write(offset, data, durable && !skipsSync()) }
  }

  /** Call this before the driver starts. */
  driver(driver: RaftDriver): void {
    if (this.#plant === 'snapshot-without-membership') driver.configurationAt = () => []
  }

  /** Call this when the driver's core exists. */
  started(driver: RaftDriver): void {
    switch (this.#plant) {
      case 'unsynced-vote':
        this.#markVotes(driver)
        break
      case 'commit-by-counting':
        countEveryTerm(driver.core)
        break
      case 'read-without-quorum':
        confirmImmediately(driver.core)
        break
      case 'overlapping-membership-change':
        proposeImmediately(driver.core)
        break
      case 'early-acknowledgement':
      case 'snapshot-without-membership':
      case 'stale-assignments':
      case undefined:
        break
    }
  }

  /** Marks writes that contain only term and vote. It relies on an idle log, which writes during the call. */
  #markVotes({ store }: RaftDriver): void {
    const append = store.append.bind(store)
    let underWay = 0
    store.append = (write, done) => {
      this.#isVoteOnly = underWay === 0 && write.entries.length === 0 && write.base === undefined
      underWay += 1
      append(write, () => {
        underWay -= 1
        done()
      })
      this.#isVoteOnly = false
    }
  }
}

function countEveryTerm(core: RaftCore): void {
  const count = (): void => {
    if (core.role !== 'leader') return
    const index = committedIndex(core.voters, (raftId) => core.progress.get(raftId)?.match ?? 0)
    if (index > core.log.committed) core.log.commitTo(index)
  }
  const step = core.step.bind(core)
  core.step = (incoming) => {
    step(incoming)
    count()
  }
  const written = core.written.bind(core)
  core.written = (sequence) => {
    written(sequence)
    count()
  }
}

function confirmImmediately(core: RaftCore): void {
  const confirmed = core.reads.confirmed.bind(core.reads)
  core.reads.confirmed = () => confirmed(() => true)
}

function proposeImmediately(core: RaftCore): void {
  const propose = core.proposeChange.bind(core)
  core.proposeChange = (change) => {
    core.pendingChangeIndex = 0
    return propose(change)
  }
}
