/**
 * Builds images from Dockerfiles, with the meaning that BuildKit gives them.
 *
 * Guarantees: each finished step is a complete image. A build that fails, is cancelled or is killed leaves only
 * finished steps. It may also leave the container of a failed command, if the user wants to inspect it. The cache of
 * steps is not stored separately: it consists of those images, so it never refers to a missing one.
 *
 * Callers must start the builder after the image service and the engine, and stop it before them. They must also ask
 * `usersOf` before they remove an image.
 */
import { mkdirSync } from 'node:fs'
import { mkdir, mkdtemp } from 'node:fs/promises'
import { join } from 'node:path'
import { bestEffort } from '../../shared/base/best-effort.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { unavailable } from '../../shared/base/errors.ts'
import { newLocalId } from '../../shared/base/ids.ts'
import type { BuildCacheRecord } from '../../shared/api-types/system.ts'
import type { ImageTree, ImageUser } from '../../runtime/image/index.ts'
import { deleteTree } from '../../runtime/tree/index.ts'
import { runBuild } from './build.ts'
import type { BuildRun, BuildServices } from './parts.ts'
import { CacheDirectories } from './cache-directories.ts'
import type { BuildCachePrune, BuildCachePruneReport, Builder, BuildRequest } from './contract.ts'
import type { BuildReporter } from './reporter.ts'
import { DiskGuard, type BuildDisk } from './disk-guard.ts'
import { createLayerSteps } from './layer-steps.ts'

export type * from './contract.ts'
export type * from './reporter.ts'

export interface BuilderOptions extends Omit<BuildServices, 'caches'> {
  readonly dataRoot: string
  readonly clock: Clock
  readonly disk: BuildDisk
}

interface Running {
  readonly id: string
  readonly startedMs: number
  readonly holds: Set<string>
  readonly end: AbortController
  readonly done: Promise<unknown>
}

type RunControl = Pick<BuildRun, 'signal' | 'holds'>
type GuardedWork<T> = (run: RunControl, guard: DiskGuard) => Promise<T>

export function createBuilder(options: BuilderOptions): Builder {
  return new ImageBuilder(options)
}

class ImageBuilder implements Builder {
  readonly #options: BuilderOptions
  readonly #caches: CacheDirectories
  /** Temporary directories of running builds. Emptied at start. */
  readonly #scratch: string
  readonly #running = new Set<Running>()
  #removing = Promise.resolve()

  readonly spareCaches = {
    // A later step of a running build may expect the files that an earlier step has put into a cache mount.
    deleteOne: () => this.#caches.removeOldest(Math.min(...[...this.#running].map(({ startedMs }) => startedMs))),
    measure: async () => (await this.#caches.records()).reduce((sum, { InUse, Size }) => sum + (InUse ? 0 : Size), 0),
  }

  constructor(options: BuilderOptions) {
    this.#options = options
    this.#caches = new CacheDirectories(join(options.dataRoot, 'build', 'cache'), options.clock)
    this.#scratch = join(options.dataRoot, 'build', 'running')
  }

  async start(): Promise<void> {
    await deleteTree(this.#scratch)
    mkdirSync(this.#scratch, { recursive: true, mode: 0o700 })
    await this.#caches.start()
  }

  async stop(): Promise<void> {
    for (const { end } of this.#running)
      end.abort(unavailable('daemon-stops', 'Build cancelled: the daemon is stopping'))
    await Promise.allSettled([...this.#running].map(({ done }) => done))
    await this.#removing
    await this.#caches.stop()
  }

  build(given: BuildRequest, reporter: BuildReporter, signal: AbortSignal): Promise<string> {
    return this.#run(given.confinement?.isPreview === true, signal, async (run, guard) => {
      const request = { ...given, container: await guard.limitFiles(given.container) }
      return await this.#build({ ...run, request, reporter })
    })
  }

  readonly assemble: Builder['assemble'] = ({ scope, isPreview }, make, signal) =>
    this.#run(isPreview === true, signal, (run) => make(createLayerSteps(this.#options.images, { ...run, scope })))

  /** Runs work that `stop` and a full disk abort, and that `usersOf` knows. */
  async #run<T>(isPreview: boolean, signal: AbortSignal, work: GuardedWork<T>): Promise<T> {
    const end = new AbortController()
    const holds = new Set<string>()
    const startedMs = this.#options.clock.wallMs()
    const done = this.#runGuarded(isPreview, { signal: AbortSignal.any([signal, end.signal]), holds }, work)
    const running: Running = { id: newLocalId(), startedMs, holds, end, done }
    this.#running.add(running)
    try {
      return await done
    } finally {
      this.#running.delete(running)
    }
  }

  async #runGuarded<T>(isPreview: boolean, { signal, holds }: RunControl, work: GuardedWork<T>): Promise<T> {
    using guard = new DiskGuard(this.#options, isPreview)
    await guard.start()
    try {
      return await work({ holds, signal: AbortSignal.any([signal, guard.signal]) }, guard)
    } catch (error) {
      throw guard.explain(error)
    }
  }

  async #build(run: Omit<BuildRun, 'scratch'>): Promise<string> {
    const scratch = await mkdtemp(join(this.#scratch, 'build-'))
    try {
      await mkdir(join(scratch, 'context'))
      // `--no-cache` reuses nothing: the build gets a context and cache mounts of its own.
      const caches = run.request.noCache
        ? new CacheDirectories(join(scratch, 'cache'), this.#options.clock)
        : this.#caches
      const id = await runBuild({ ...this.#options, caches }, { ...run, scratch })
      // Remove the directory in the background. Wait for the previous build's removal, so that directories cannot pile
      // up.
      const before = this.#removing
      this.#removing = before.then(() => this.#remove(scratch))
      await before
      return id
    } catch (error) {
      await this.#remove(scratch)
      throw error
    }
  }

  /** Removes the directory of a build. If that fails, the next start removes it. */
  async #remove(scratch: string): Promise<void> {
    await bestEffort('delete the files of a build', () => deleteTree(scratch))
  }

  open(imageId: string): Promise<ImageTree> {
    return this.#options.images.openImage(imageId, false)
  }

  usersOf(imageId: string): readonly ImageUser[] {
    return [...this.#running]
      .filter(({ holds }) => holds.has(imageId))
      .map(({ id }) => ({ containerId: id, running: true }))
  }

  async cache(): Promise<readonly BuildCacheRecord[]> {
    return [...this.#options.images.steps(), ...(await this.#caches.records())]
  }

  keepScopes(scopes: readonly string[]): Promise<void> {
    return this.#caches.keepScopes(scopes)
  }

  async prune(criteria: BuildCachePrune): Promise<BuildCachePruneReport> {
    const steps = await this.#options.images.pruneSteps(criteria)
    const directories = await this.#caches.prune(criteria)
    return {
      deleted: [...steps.deleted, ...directories.deleted],
      spaceReclaimed: steps.spaceReclaimed + directories.spaceReclaimed,
    }
  }
}
