/** Ranks the containers of a node in the order of their eviction. */
import type { EvictionReason } from '../causes/task-codes.ts'
import { computeBaseline, computeRecentRise, SIGNIFICANT_BYTES, type MemoryHistory } from './history.ts'

/** A running container. */
export interface MemoryUser {
  readonly id: string
  /**
   * Builds and previews are `expendable`. A container with `data` has a writable mount; a `database` is a known server.
   */
  readonly kind: 'expendable' | 'stateless' | 'data' | 'database'
  readonly reservedBytes: number
  readonly history: MemoryHistory
  /** It is neither a task nor a build, so only the kernel may kill it. */
  readonly isPlain?: boolean
  /** This node has recently evicted a task of the same service. */
  readonly followsEviction?: boolean
}

/** The memory for all containers of a node, including swap. Page cache counts as free. */
export interface MemoryRoom {
  readonly totalBytes: number
  readonly freeBytes: number
}

export interface Victim {
  readonly user: MemoryUser
  readonly reason: EvictionReason
  /** The container that has caused the shortage. It is often the victim itself. */
  readonly culprit: MemoryUser
}

/** Use may exceed the baseline by this factor without counting as growth. */
const TOLERANCE = 1.1
/** Stopping a task with data costs more, because no other node can take it. */
const DATA_WEIGHT = 0.5
/** With less free memory than this, programs spend their time reloading their own code. */
const MARGIN = { share: 0.02, minBytes: 8 * 2 ** 20, maxBytes: 128 * 2 ** 20 }

export function isOomImminent({ totalBytes, freeBytes }: MemoryRoom): boolean {
  return freeBytes < Math.min(Math.max(totalBytes * MARGIN.share, MARGIN.minBytes), MARGIN.maxBytes)
}

/** Returns the container to evict now. There is none on a full but stable node, or if a plain container ranks first. */
export function chooseVictim(users: readonly MemoryUser[], room: MemoryRoom): Victim | undefined {
  const [first] = isOomImminent(room) ? rankVictims(users) : []
  return first?.user.isPlain ? undefined : first
}

export const hasData = ({ kind }: MemoryUser): boolean => kind === 'data' || kind === 'database'

interface Assessment {
  readonly user: MemoryUser
  readonly isArriving: boolean
  readonly unreservedBytes: number
  /** The memory use above both the container's baseline and its reservation. */
  readonly grownBytes: number
  /** The part of `grownBytes` that is less than a minute old. */
  readonly justGrownBytes: number
  /** The memory that the container has newly taken and may keep: within its reservation, or by arriving with data. */
  readonly entitledBytes: number
}

const ignoreNoise = (bytes: number): number => (bytes < SIGNIFICANT_BYTES ? 0 : bytes)

function assess(user: MemoryUser): Assessment {
  const { history, reservedBytes } = user
  const { usedBytes } = history
  const isArriving = history.arrival !== undefined
  const normalBytes = computeBaseline(history) * TOLERANCE
  const grownBytes = ignoreNoise(usedBytes - Math.max(normalBytes, reservedBytes))
  // Otherwise a task with data that leaks from its start would displace its neighbours after each restart.
  const mayTakeAll = isArriving && hasData(user) && !user.followsEviction
  const allowedBytes = mayTakeAll ? usedBytes : Math.min(usedBytes, reservedBytes)
  return {
    user,
    isArriving,
    unreservedBytes: ignoreNoise(usedBytes - reservedBytes),
    grownBytes,
    justGrownBytes: Math.min(grownBytes, computeRecentRise(history)),
    entitledBytes: ignoreNoise(allowedBytes - (isArriving ? 0 : normalBytes)),
  }
}

const weighGrowth = ({ user, grownBytes, justGrownBytes }: Assessment): number =>
  (grownBytes + justGrownBytes) * (hasData(user) ? DATA_WEIGHT : 1)

function compareBlame(a: Assessment, b: Assessment): number {
  return (
    Number(a.user.kind === 'database') - Number(b.user.kind === 'database') ||
    weighGrowth(b) - weighGrowth(a) ||
    Number(a.user.isPlain === true) - Number(b.user.isPlain === true) ||
    a.user.history.ageMs - b.user.history.ageMs
  )
}

/**
 * Returns the containers that may be killed for memory, in that order. A container may appear again with a later
 * reason.
 */
export function rankVictims(users: readonly MemoryUser[]): readonly Victim[] {
  const all = users.map(assess).sort(compareBlame)
  const candidates = all.filter(({ unreservedBytes }) => unreservedBytes > 0)
  const withoutData = candidates.filter(({ user }) => !hasData(user))
  const [entitled] = all.filter((each) => each.entitledBytes > 0).sort((a, b) => b.entitledBytes - a.entitledBytes)
  const settledRiseBytes = Math.max(0, ...all.map((each) => (each.isArriving ? 0 : each.justGrownBytes)))

  const expendable = candidates.filter(({ user }) => user.kind === 'expendable')
  const arrived = withoutData.filter((each) => each.isArriving && each.unreservedBytes >= settledRiseBytes)
  const grown = candidates.filter(({ grownBytes }) => grownBytes > 0)
  const grownMost = grown.filter(
    ({ user, grownBytes }) => !hasData(user) || grownBytes > (entitled?.entitledBytes ?? 0),
  )
  const displaced = entitled ? withoutData : []

  const culprit = arrived[0] ?? grownMost[0] ?? entitled
  if (culprit === undefined) return []
  const toVictims = (group: readonly Assessment[], reason: EvictionReason, cause?: Assessment): readonly Victim[] =>
    group.map(({ user }) => ({ user, reason, culprit: cause?.user ?? user }))
  return [
    ...toVictims(expendable, 'expendable', culprit),
    ...toVictims(arrived, 'arrived'),
    ...toVictims(grownMost, 'grown'),
    ...toVictims(displaced, 'displaced', entitled),
    ...toVictims(grown, 'grown'),
  ]
}
