/** The data and functions that the engine's parts share. */
import { createHash } from 'node:crypto'
import { join } from 'node:path'
import { shortId } from '../shared/base/ids.ts'
import type { RecordQuarantine } from '../shared/base/quarantine.ts'
import type { RetryList } from '../shared/base/retry-list.ts'
import type { KernelFeatures } from '../runtime/spec/index.ts'
import type { UserNamespaces } from '../runtime/userns/index.ts'
import type { CgroupLeaving, Cgroups, ExitWatch, OciRuntime } from '../runtime/container/index.ts'
import { DEFAULT_CGROUP_PARENT, type EngineAction, type EngineOptions } from './components.ts'
import type { Container } from './container.ts'
import type { ContainerIndex } from './container-index.ts'
import type { EventHub } from './event-hub.ts'
import type { FormerDirectories } from './files/former-directories.ts'
import type { RecordStore } from './record.ts'

export interface EngineContext {
  readonly options: EngineOptions
  readonly containerIndex: ContainerIndex
  readonly records: RecordStore
  /** The containers whose records cannot be read, by id. They are not in `containerIndex`. */
  readonly quarantine: RecordQuarantine
  /** Cleanups and recoveries that have failed. */
  readonly retries: RetryList
  readonly formerDirectories: FormerDirectories
  readonly events: EventHub
  readonly exits: ExitWatch
  readonly cgroups: Cgroups
  readonly leaving: CgroupLeaving
  readonly userNamespaces: UserNamespaces
  readonly kernel: KernelFeatures
  readonly runtimes: readonly OciRuntime[]
  /** @throws invalid-argument `unknown-runtime` */
  runtime(name: string): OciRuntime
}

/** Returns the directory below the exec root for a container's bundle, sockets and mounts. */
export function bundleDirectory(context: EngineContext, id: string): string {
  return join(context.options.execRoot, 'containers', id)
}

export const volumesDirectory = ({ options }: EngineContext): string => join(options.dataRoot, 'volumes')

export function logPath(context: EngineContext, id: string): string {
  return join(context.records.directory(id), 'container.log')
}

/** Returns the cgroup whose limits apply to all containers together. */
export const parentCgroup = ({ options }: EngineContext): string =>
  join('/', options.cgroupParent || DEFAULT_CGROUP_PARENT)

export function cgroupOf(context: EngineContext, container: Container): string {
  const parent = container.facts.hostConfig.CgroupParent || parentCgroup(context)
  return join('/', parent, container.id)
}

/** Returns the time in nanoseconds since the epoch, rounded to a microsecond. */
export function nowNs(context: EngineContext): bigint {
  return BigInt(Math.round(context.options.clock.wallMs() * 1000)) * 1000n
}

/** Runs an action and reports its duration. Failed actions are not reported. */
export async function timed<T>(
  { options: { clock, onAction } }: EngineContext,
  action: EngineAction,
  work: () => Promise<T>,
): Promise<T> {
  const begunMs = clock.monotonicMs()
  const result = await work()
  onAction?.(action, (clock.monotonicMs() - begunMs) / 1_000)
  return result
}

/** Returns a short, stable name for objects whose names have a length limit. */
export function shortDigest(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 16)
}

/**
 * Resolves when the container's record would survive a power failure. Call this before a change is acknowledged. Most
 * tasks, and containers that remove themselves, do not wait, because nothing needs them after a boot.
 */
export async function syncRecord({ records }: EngineContext, { facts }: Container): Promise<void> {
  const isRestarted = facts.task === undefined || facts.task.keepsFiles === true
  const outlivesBoot = isRestarted && !facts.hostConfig.AutoRemove && facts.temporary !== true
  if (outlivesBoot) await records.sync(facts.id)
}

/** Makes a change to a container, and then calls `syncRecord`. */
export async function changeDurably(
  context: EngineContext,
  container: Container,
  change: (container: Container) => Promise<void>,
): Promise<void> {
  await change(container)
  await syncRecord(context, container)
}

type ContainerAction = 'clean up' | 'confirm the end of' | 'recover' | 'remove' | 'thaw'

export const toRetryKey = (action: ContainerAction, id: string): string => `${action} ${id}`

/** Repeats work that has failed, until it succeeds. Meanwhile, it is among the node's warnings. */
export function retryLater(
  { retries }: EngineContext,
  { action, id, error }: { readonly action: ContainerAction; readonly id: string; readonly error: unknown },
  work: () => Promise<void>,
): void {
  retries.add(toRetryKey(action, id), error, {
    work,
    describe: (reason) => `cannot ${action} container ${shortId(id)}: ${reason}`,
  })
}
