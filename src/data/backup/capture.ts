/** Captures the files of several volumes at one moment, as a power cut would leave them. */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import type { Volume } from '../../../proto/gen/objects.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { conflict, deadlineExceeded, failedPrecondition, hasCode } from '../../shared/base/errors.ts'
import { allOrNone, untilAborted, whenSettled } from '../../shared/base/lifecycle.ts'
import { formatDuration } from '../../shared/base/units.ts'
import type { ContainerEngine } from '../../engine/index.ts'
import {
  claimSpace,
  DirectoryCopy,
  usedSpace,
  type ClusterDisk,
  type LiveVolume,
  type VolumeService,
} from '../../runtime/volume/index.ts'
import type { Workspace } from './workspace.ts'

/** Directories that no longer change, by the names of their volumes. */
export interface Capture extends AsyncDisposable {
  readonly directories: ReadonlyMap<string, string>
}

export interface CaptureComponents {
  readonly clock: Clock
  readonly workspace: Workspace
  readonly engine: Pick<ContainerEngine, 'whileFrozen'>
  readonly disk: Pick<ClusterDisk, 'find'>
  readonly volumes: Pick<VolumeService, 'onEvent'>
  /** Evicts spare data and grows the pool, so that so many more bytes fit into a directory, if that is possible. */
  makeRoom?(directory: string, bytes: number, purpose?: 'test copy' | 'data copy'): Promise<void>
  /** Captures volumes without a copy. Returns undefined unless their driver can do that for all of them. */
  snapshot?(names: readonly string[], signal: AbortSignal): Promise<Capture | undefined>
}

export interface WantedVolume {
  readonly name: string
  readonly dataId: string
  readonly generation: number
}

export const toWanted = ({ name, secretHash, generation }: Volume): WantedVolume => ({
  name,
  dataId: secretHash,
  generation,
})

/** A shorter pass leaves so few changes that another one would not shorten the pause. */
const SHORT_PASS_MS = 500
const LIVE_PASSES = 3
/** A pass that takes more than this share of the previous one shows that the copy cannot catch up further. */
const USEFUL_SHARE = 0.75
/** A pass over a small volume mostly waits for rsync. */
const COPIES_AT_ONCE = 4

/** @throws failed-precondition `volume-changed` unless the node has exactly this data, and tasks may use it */
export function requireVolume(disk: Pick<ClusterDisk, 'find'>, wanted: WantedVolume): LiveVolume {
  const { name, dataId, generation } = wanted
  const volume = disk.find(name)
  if (volume?.dataId === dataId && volume.generation < generation)
    throw failedPrecondition('volume-changed', `volume ${name} has older data, because its disk was set back`)
  if (volume?.dataId === dataId && volume.lock === undefined) return volume
  throw failedPrecondition('volume-changed', `volume ${name} was moved, replaced or removed`)
}

/**
 * Without snapshots, the volumes are copied while their containers run. The containers are frozen for the last pass.
 *
 * @throws resource-exhausted `no-space`; deadline-exceeded `pause-too-long`
 */
export async function captureVolumes(
  components: CaptureComponents,
  wanted: readonly WantedVolume[],
  options: { readonly maxPauseMs: number; readonly signal: AbortSignal },
): Promise<Capture> {
  const { clock, disk, workspace } = components
  const volumes = wanted.map((volume) => requireVolume(disk, volume))
  const names = volumes.map(({ name }) => name)
  const snapshot = await components.snapshot?.(names, options.signal)
  if (snapshot) return snapshot
  await using cleanup = new AsyncDisposableStack()
  const staging = cleanup.use(await workspace.createDirectory())
  const sizes = await Promise.all(volumes.map(({ path }) => usedSpace(path)))
  const bytes = sizes.reduce((sum, size) => sum + size, 0)
  await components.makeRoom?.(staging.path, bytes)
  using space = await claimSpace(clock, staging.path, { bytes, purpose: `a copy of ${names.join(', ')}` })
  const signal = AbortSignal.any([options.signal, space.signal])
  const directories = new Map(names.map((name) => [name, join(staging.path, name)]))
  for (const directory of directories.values()) await mkdir(directory)
  await copyVolumes(components, wanted, directories, { ...options, signal })
  const kept = cleanup.move()
  return { directories, [Symbol.asyncDispose]: () => kept.disposeAsync() }
}

/** Makes the directories equal to their volumes at one point in time. @throws deadline-exceeded `pause-too-long` */
export async function copyVolumes(
  components: CaptureComponents,
  wanted: readonly WantedVolume[],
  directories: Capture['directories'],
  options: { readonly maxPauseMs: number; readonly signal: AbortSignal },
): Promise<void> {
  const { clock, disk } = components
  const copies = wanted.map(
    (volume) => new DirectoryCopy(requireVolume(disk, volume).path, directories.get(volume.name) ?? '', clock),
  )
  await copyAhead(clock, copies, options.signal)
  await whileUnchanged(components, wanted, options, (signal) => copyLastChanges(copies, signal))
}

/** Copies while containers write, until few changes are left for the last pass, or further passes gain nothing. */
export async function copyAhead(clock: Clock, copies: readonly DirectoryCopy[], signal: AbortSignal): Promise<void> {
  for (let count = 0, previousMs = Infinity; count < LIVE_PASSES; count += 1) {
    const startMs = clock.monotonicMs()
    for (const copy of copies) await copy.pass({ live: true, signal })
    const tookMs = clock.monotonicMs() - startMs
    if (tookMs < SHORT_PASS_MS || tookMs > previousMs * USEFUL_SHARE) return
    previousMs = tookMs
  }
}

/** Completes the copies. No container may write meanwhile. */
export function copyLastChanges(copies: readonly DirectoryCopy[], signal: AbortSignal): Promise<void> {
  return allOrNone(copies, signal, (copy, either) => copy.pass({ live: false, signal: either }), COPIES_AT_ONCE)
}

/**
 * Runs `work` while no container can write to the volumes. Fails if one could.
 * @throws failed-precondition `volume-changed`; deadline-exceeded `pause-too-long`
 */
export async function whileUnchanged(
  { disk, engine, volumes }: Omit<CaptureComponents, 'workspace'>,
  wanted: readonly WantedVolume[],
  { maxPauseMs, signal }: { readonly maxPauseMs: number; readonly signal: AbortSignal },
  work: (signal: AbortSignal) => Promise<void>,
): Promise<void> {
  const containers = wanted.flatMap((volume) => requireVolume(disk, volume).referrers)
  const failure = new AbortController()
  const either = AbortSignal.any([signal, failure.signal])
  const unsubscribe = volumes.onEvent(({ action, id, attributes }) => {
    const isNew = action === 'mount' && !containers.includes(attributes['container'] ?? '')
    if (isNew && wanted.some(({ name }) => name === id))
      failure.abort(conflict('volume-changed', `a new container began to use volume ${id} while it was copied`))
  })
  let working: Promise<void> | undefined
  try {
    await engine.whileFrozen(containers, maxPauseMs, () => {
      working = work(either)
      return untilAborted(working, either)
    })
  } catch (error) {
    failure.abort(error)
    throw hasCode(error, 'freeze-too-long') ? pauseTooLong(maxPauseMs) : error
  } finally {
    unsubscribe()
    await whenSettled(working)
  }
  for (const volume of wanted) requireVolume(disk, volume)
}

function pauseTooLong(maxPauseMs: number): Error {
  const limit = formatDuration(maxPauseMs * 1e6)
  const advice = 'raise the label essaim.backup.max-pause, or use essaim.backup.dump'
  return deadlineExceeded(
    'pause-too-long',
    `copying the last changes would pause the service for more than ${limit}; ${advice}`,
  )
}
