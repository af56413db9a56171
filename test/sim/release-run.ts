/**
 * Releases under faults. The leader is killed after the changes of a release, in some releases after every one, and
 * workers lose their power or their network. Each release must end as a whole, and run its migration at most once.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Release } from '../../src/api-types/releases.ts'
import { isInProgress } from '../../src/manager/releases/records.ts'
import type { RunResult } from './raft-run.ts'
import { ReleaseScene, toRollback, type StackSketch } from './release-scene.ts'

const KINDS = ['good', 'good', 'crashing', 'badMigration', 'cancelled', 'rollback'] as const
type Kind = (typeof KINDS)[number]

const MIGRATIONS = ['shop_migrate', 'shop_web-pre-start-1']
/** A release that needs more looks than this hangs. */
const MAX_LOOKS = 400

export async function runReleasesSeed(seed: number, minutes: number): Promise<RunResult> {
  const run = new ReleaseRun(seed)
  const { checkers, cluster } = run.scene
  try {
    // A minute with so many elections costs more than one of the other parts.
    await run.go(minutes * 30_000)
  } catch (error) {
    checkers.found(`the run broke off: ${String((error as Error).stack)}`)
  }
  return { seed, violations: checkers.violations, covered: run.covered, simulatedMs: cluster.clock.monotonicMs() }
}

/** The name of the service with the port changes with every second version, so releases also remove and create services. */
function toStack(version: number, kind: Kind): StackSketch {
  const image = `app:${version}`
  return {
    prune: true,
    configs: { page: `page ${version}` },
    services: {
      db: { image: 'store:1' },
      migrate: {
        image,
        replicas: 'job',
        runsMs: 4_000,
        exits: kind === 'badMigration' ? 1 : 0,
        needs: { db: 'HEALTHY' },
      },
      web: { image, replicas: 3, port: 80, config: 'page', needs: { migrate: 'COMPLETED' }, preStart: [{ image }] },
      worker: { image, replicas: 2, ...(kind === 'crashing' && { exits: 1 }) },
      [`admin${Math.floor(version / 2)}`]: { image, port: 81 },
    },
  }
}

class ReleaseRun {
  readonly scene: ReleaseScene
  readonly covered: Record<string, number> = {}
  #version = 0
  /** What ran after each complete release. */
  readonly #ran = new Map<number, readonly string[]>()

  constructor(seed: number) {
    this.scene = new ReleaseScene(seed)
  }

  #count(name: string): void {
    this.covered[name] = (this.covered[name] ?? 0) + 1
  }

  async go(durationMs: number): Promise<void> {
    const { cluster, checkers } = this.scene
    await cluster.form()
    await this.scene.run(2_000)
    const first = await this.scene.deploy(toStack(0, 'good'))
    this.#ran.set(first.Number, this.scene.listRunning())
    while (cluster.clock.monotonicMs() < durationMs && checkers.violations.length === 0)
      await this.#release(cluster.pick(KINDS) ?? 'good')
    checkers.sameState(cluster.up())
  }

  async #release(kind: Kind): Promise<void> {
    const { scene } = this
    const { cluster } = scene
    const [before, firstStart] = [scene.listRunning(), scene.starts.length]
    const kept = (await scene.history()).filter(({ State }) => State === 'complete')
    const target = kind === 'rollback' ? cluster.pick(kept)?.Number : undefined
    const stack = toStack((this.#version += 1), kind)
    const begun = await scene.begin(target === undefined ? stack : toRollback(target))
    const hitsWorker = cluster.random.below(4) === 0
    const isCancelled = await this.#disturb(begun, hitsWorker, kind === 'cancelled')
    for (const worker of cluster.workers) if (!worker.place.isUp) await cluster.drive(worker.start())
    await cluster.healNetwork()
    const ended = await scene.end(begun)
    await scene.run(hitsWorker ? 40_000 : 5_000)
    this.#count('releases')
    const found = (text: string): void =>
      scene.checkers.found(`release ${ended.Number} (${kind}) ${text}: ${JSON.stringify(ended)}`)
    const isBad = kind === 'crashing' || kind === 'badMigration'
    const expected = isCancelled ? 'cancelled' : isBad ? 'failed' : 'complete'
    // A lost node may interrupt a job, and a power cut looks like a crash of the tasks.
    if (ended.State !== expected && !(hitsWorker && ended.State === 'failed') && !(isCancelled && isBad))
      found(`is not ${expected}`)
    const wanted =
      ended.State !== 'complete' ? before : target === undefined ? listWanted(stack) : this.#ran.get(target)
    if (!isDeepStrictEqual(scene.listRunning(), wanted)) found(`has left ${scene.listRunning().join(', ')}`)
    if (ended.State === 'complete') this.#ran.set(ended.Number, scene.listRunning())
    const starts = scene.starts.slice(firstStart)
    for (const name of MIGRATIONS) {
      const runs = starts.filter(({ service }) => service === name)
      if (runs.some(({ beside }) => beside.length > 0)) found(`has run ${name} twice at the same time`)
      const isRight =
        target !== undefined ? runs.length === 0 : ended.State === 'complete' ? runs.length === 1 : runs.length <= 1
      if (!isRight) found(`has run ${name} ${runs.length} times`)
    }
    if (!hitsWorker && starts.some(({ service }) => service === 'shop_db')) found('has restarted an unchanged service')
    if ((await scene.history())[0]?.Number !== ended.Number) found('has left other specs than it has recorded')
  }

  /** Causes a fault after changes of the release, until it has ended. Returns true if it has cancelled the release. */
  async #disturb(release: Release, hitsWorker: boolean, cancels: boolean): Promise<boolean> {
    const { scene } = this
    const { random, clock } = scene.cluster
    const read = () => scene.view.get('release', `shop/${release.Number}`)
    const [killPercent, workerAt, cancelAt] = [[100, 30, 10][random.below(3)] ?? 0, random.below(12), random.below(12)]
    let isCancelled = false
    for (let look = 0; look < MAX_LOOKS; look += 1) {
      const seen = read()
      if (seen === undefined || !isInProgress(seen)) break
      if (random.below(100) < killPercent) await this.#killLeader()
      if (hitsWorker && look === workerAt) this.#hitWorker()
      if (cancels && look === cancelAt)
        isCancelled = await scene.cancel(release).then(
          ({ Error }) => Error?.includes('cancelled') === true,
          () => false,
        )
      const version = read()?.meta?.version
      // It may wait for the lost worker.
      if (!(await clock.runUntil(() => read()?.meta?.version !== version, 60_000))) break
    }
    return isCancelled
  }

  async #killLeader(): Promise<void> {
    const { cluster } = this.scene
    // The next entry may be on its way, and may or may not survive.
    await this.scene.run(cluster.random.below(8))
    const leader = cluster.leader()
    if (leader === undefined) return
    leader.crash(cluster.random.below(2) === 0)
    this.#count('leaderKilled')
    await cluster.restartManager(leader)
  }

  #hitWorker(): void {
    const { cluster } = this.scene
    const worker = cluster.pick(cluster.workers)
    const fault = cluster.pick(['workerKilled', 'workerPowerCut', 'workerCutOff']) ?? ''
    this.#count(fault)
    if (worker === undefined) return
    if (fault !== 'workerCutOff') worker.crash(fault === 'workerPowerCut')
    else
      for (const name of cluster.managers.keys())
        cluster.cut.add(`${worker.nodeId}>${name}`).add(`${name}>${worker.nodeId}`)
  }
}

function listWanted({ services }: StackSketch): readonly string[] {
  return Object.entries(services)
    .flatMap(([name, { image, replicas = 1 }]) =>
      Array.from({ length: Number(replicas) || 0 }, () => `shop_${name} ${image}`),
    )
    .sort()
}
