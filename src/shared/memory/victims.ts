/** Chooses the container and the process that are killed when a node's memory runs out. */
import type { KillReason } from '../causes/task-codes.ts'
import { computeBaseline } from './history.ts'
import { sumOver, type MemoryUser, type ServiceHistories, type ServiceHistory } from './services.ts'

/** The memory for all containers of a node, including swap. Page cache counts as free. */
export interface MemoryRoom {
  readonly totalBytes: number
  readonly freeBytes: number
}

export interface Victim {
  readonly user: MemoryUser
  readonly reason: KillReason
  /** The growth of its service; 0 for an expendable container. */
  readonly grownBytes: number
}

interface Candidate extends Victim {
  /** Its growth is large enough to explain a shortage. */
  readonly isClear: boolean
}

export interface MemoryProcess {
  readonly pid: number
  readonly name: string
  /** The memory that its exit would free. */
  readonly bytes: number
  /** Its start, on any clock. */
  readonly startTicks: number
}

/** With less free memory than this, programs spend their time reloading their own code. */
const MARGIN = { share: 0.02, minBytes: 8 * 2 ** 20, maxBytes: 128 * 2 ** 20 }
/** A service has clearly grown if it has added this share of the node's memory. */
const CLEAR_SHARE = 0.1
/** This share is enough if the service has doubled, or has an additional task. */
const DOUBLED_SHARE = 0.01
/** A process with this share of the largest one's size is about as large. */
const EQUAL_SHARE = 0.9

export function isOomImminent({ totalBytes, freeBytes }: MemoryRoom): boolean {
  return freeBytes < Math.min(Math.max(totalBytes * MARGIN.share, MARGIN.minBytes), MARGIN.maxBytes)
}

/**
 * Returns the container that loses a process now, or that is killed if it is expendable.
 *
 * @param vanishingBytes the free memory that will be gone before a later kill could take effect. Expendable containers
 * must not wait for that, because the kernel would choose the culprit: its score and size outweigh a small preview's.
 */
export function chooseVictim(
  users: readonly MemoryUser[],
  services: ServiceHistories,
  room: MemoryRoom,
  vanishingBytes = 0,
): Victim | undefined {
  if (!isOomImminent({ ...room, freeBytes: room.freeBytes - vanishingBytes })) return undefined
  const expendable = users.filter(({ isExpendable }) => isExpendable)
  const user = findLargest(expendable, ({ history }) => history.usedBytes)
  if (user) return { user, reason: 'expendable', grownBytes: 0 }
  return isOomImminent(room) ? findCulprit(users, services, room) : undefined
}

/**
 * Returns a task of the service that has grown most, if that growth is clear, and larger than the free memory. No burst
 * can then overtake it before the memory runs out, so the result stays true between two readings.
 */
export function findCulprit(
  users: readonly MemoryUser[],
  services: ServiceHistories,
  room: MemoryRoom,
): Victim | undefined {
  const byService = Map.groupBy(
    users.filter(({ isExpendable }) => !isExpendable),
    ({ service }) => service,
  )
  const grown = [...services]
    .flatMap(([id, service]) => assess(service, anticipate(service, byService.get(id) ?? [], room), room) ?? [])
    .filter(({ grownBytes }) => isOomImminent({ ...room, freeBytes: room.freeBytes - grownBytes }))
    .sort((a, b) => b.grownBytes - a.grownBytes)
  const [most] = grown
  if (most === undefined) return undefined
  // A new service that has already proved to fit is not displaced by a smaller task of a lost node.
  const displacing = grown.find(
    ({ reason, grownBytes, isClear }) => isClear && reason === 'arrived' && grownBytes >= computeOwnGrowth(most.user),
  )
  // A smaller service needs less growth to be clear, but must not be killed in place of one that has grown more.
  const { isClear, ...victim } = displacing ?? most
  return isClear ? victim : undefined
}

const isAdditional = (service: ServiceHistory, tasks: readonly MemoryUser[], { history }: MemoryUser): boolean =>
  !history.isSettled && tasks.length > service.settledTasks

/** A start can be faster than any reading. So for the scores, an additional task already has its expected size. */
function anticipate(service: ServiceHistory, tasks: readonly MemoryUser[], room: MemoryRoom): readonly MemoryUser[] {
  if (isOomImminent(room)) return tasks
  return tasks.map((task) => {
    const usedBytes = Math.max(task.history.usedBytes, task.expectedBytes ?? 0)
    return isAdditional(service, tasks, task) ? { ...task, history: { ...task.history, usedBytes } } : task
  })
}

const computeOwnGrowth = ({ history }: MemoryUser): number =>
  history.usedBytes - (history.isSettled ? computeBaseline(history) : 0)

function assess(
  service: ServiceHistory,
  tasks: readonly MemoryUser[],
  { totalBytes }: MemoryRoom,
): Candidate | undefined {
  const additional = tasks.filter((task) => isAdditional(service, tasks, task))
  // The baseline may still include a replica that has left. An additional task is growth nevertheless.
  const keptBytes = sumOver(tasks, (task) =>
    additional.includes(task) ? (task.normalBytes ?? 0) : task.history.usedBytes,
  )
  const reservedBytes = sumOver(tasks, (task) => Math.min(task.reservedBytes, task.history.usedBytes))
  const normalBytes = Math.max(Math.min(computeBaseline(service.history), keptBytes), reservedBytes)
  const grownBytes = sumOver(tasks, ({ history }) => history.usedBytes) - normalBytes
  const isNewOrDoubled = additional.length > 0 || grownBytes >= normalBytes
  const isClear = grownBytes >= totalBytes * (isNewOrDoubled ? DOUBLED_SHARE : CLEAR_SHARE)
  const unreserved = tasks.filter((task) => task.history.usedBytes > task.reservedBytes)
  const user = findLargest(unreserved, computeOwnGrowth)
  if (user === undefined) return undefined
  return { user, reason: additional.includes(user) ? 'arrived' : 'grown', grownBytes, isClear }
}

/** Returns the largest process. Among those of about equal size, such as Redis and its fork, returns the youngest. */
export function chooseProcess(processes: readonly MemoryProcess[]): MemoryProcess | undefined {
  const largestBytes = findLargest(processes, ({ bytes }) => bytes)?.bytes ?? 0
  const large = processes.filter(({ bytes }) => bytes >= largestBytes * EQUAL_SHARE)
  return large.sort((a, b) => b.startTicks - a.startTicks || b.pid - a.pid)[0]
}

function findLargest<T>(items: readonly T[], measure: (item: T) => number): T | undefined {
  return items.toSorted((a, b) => measure(b) - measure(a))[0]
}
