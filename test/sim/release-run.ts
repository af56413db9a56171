/**
 * Releases under faults. The leader is killed after the changes of a release, in some releases after every one. Workers
 * lose their power or their network, often while they build, and clients die while they send their request. Each
 * release must end as a whole, and run its migration at most once.
 */
import { isDeepStrictEqual } from 'node:util'
import { ControlService } from '../../proto/gen/control.ts'
import type { ReleaseRequest } from '../../proto/gen/releases.ts'
import type { Release } from '../../src/shared/api-types/releases.ts'
import { NODE_WENT_DOWN } from '../../src/shared/causes/node-down.ts'
import { isInProgress } from '../../src/manager/stacks/releases/model/records.ts'
import type { SimWorker } from './cluster-worker.ts'
import type { RunResult } from './raft-run.ts'
import { BROKEN, SimBuilds, TO_BUILD, toBuiltImage } from './release-builds.ts'
import { ReleaseScene, toRequest, toRollback, type StackSketch, type TaskStart } from './release-scene.ts'

const KINDS = ['good', 'good', 'good', 'crashing', 'badMigration', 'badBuild', 'cancelled', 'rollback'] as const
type Kind = (typeof KINDS)[number]

/** One release, and what was done to it. */
interface Trial {
  readonly kind: Kind
  readonly hitsWorker: boolean
  readonly isCancelled: boolean
  readonly ended: Release
}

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

/**
 * The name of the service with the port changes with every second version, so releases also remove and create services.
 * Two of three versions are built.
 */
function toStack(version: number, kind: Kind): StackSketch {
  const builds = version % 3 !== 0 || kind === 'badBuild'
  const image = builds ? TO_BUILD : `app:${version}`
  return {
    prune: true,
    ...(builds && { build: { name: TO_BUILD, context: kind === 'badBuild' ? BROKEN : `files ${version}` } }),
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
  readonly #builds: SimBuilds
  #version = 0
  /** What ran after each complete release. */
  readonly #ran = new Map<number, readonly string[]>()

  constructor(seed: number) {
    this.scene = new ReleaseScene(seed)
    this.#builds = new SimBuilds(this.scene.cluster)
    for (const worker of this.scene.cluster.workers) worker.peerAddress = `${worker.nodeId}:2378`
  }

  #count(name: string): void {
    this.covered[name] = (this.covered[name] ?? 0) + 1
  }

  async go(durationMs: number): Promise<void> {
    const { cluster, checkers } = this.scene
    await cluster.form()
    // The simulated managers have no agent, so they cannot build.
    const annotations = { name: '', labels: { 'essaim.builder': 'true' } }
    for (const { nodeId } of cluster.workers) await cluster.respecify(nodeId, { annotations })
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
    const before = scene.listRunning()
    const firstStart = scene.starts.length
    const kept = (await scene.history()).filter(({ State }) => State === 'complete')
    const target = kind === 'rollback' ? cluster.pick(kept)?.Number : undefined
    const stack = toStack((this.#version += 1), kind)
    const request = target === undefined ? toRequest(stack) : toRollback(target)
    this.#builds.builder = undefined
    const sent = cluster.random.below(3) === 0 ? await this.#sendAndDie(request) : undefined
    const begun = sent ?? (await scene.begin(request))
    const hitsWorker = cluster.random.below(3) === 0
    const isCancelled = await this.#disturb(begun, hitsWorker, kind === 'cancelled')
    for (const worker of cluster.workers) if (!worker.place.isUp) await cluster.drive(worker.start())
    await cluster.healNetwork()
    const ended = await scene.end(begun)
    await scene.run(hitsWorker ? 40_000 : 5_000)
    this.#count('releases')
    const trial = { kind, hitsWorker, isCancelled, ended }
    const expected = target === undefined ? listExpected(stack) : this.#ran.get(target)
    const isWhole = isDeepStrictEqual(scene.listRunning(), ended.State === 'complete' ? expected : before)
    const isNewest = (await scene.history())[0]?.Number === ended.Number
    const violations = [
      ...(hasRightResult(trial) ? [] : ['has the wrong result']),
      ...(isWhole ? [] : [`has left ${scene.listRunning().join(', ')}`]),
      ...(isNewest ? [] : ['has left other specs than it has recorded']),
      ...this.#checkStarts(trial, scene.starts.slice(firstStart)),
    ]
    for (const text of violations)
      scene.checkers.found(`release ${ended.Number} (${kind}) ${text}: ${JSON.stringify(ended)}`)
    if (ended.State === 'complete') this.#ran.set(ended.Number, scene.listRunning())
  }

  *#checkStarts({ kind, hitsWorker, ended }: Trial, starts: readonly TaskStart[]): Generator<string> {
    for (const name of MIGRATIONS) {
      const runs = starts.filter(({ service }) => service === name)
      if (runs.some(({ beside }) => beside.length > 0)) yield `has run ${name} twice at the same time`
      const allowed = kind === 'rollback' || kind === 'badBuild' ? [0] : ended.State === 'complete' ? [1] : [0, 1]
      if (!allowed.includes(runs.length)) yield `has run ${name} ${runs.length} times`
    }
    if (!hitsWorker && starts.some(({ service }) => service === 'shop_db')) yield 'has restarted an unchanged service'
    for (const image of new Set(starts.map((start) => start.image)))
      if (image.startsWith(TO_BUILD) && this.#builds.holdersOf(image).length < 2)
        yield `has started ${image}, which is not on two nodes`
  }

  /** The client dies before it has a response, and the leader may die too. Returns the release if it was stored. */
  async #sendAndDie(request: ReleaseRequest): Promise<Release | undefined> {
    const { scene } = this
    const { cluster } = scene
    const [before] = await scene.history()
    const client = new AbortController()
    cluster
      .pick(cluster.up())
      ?.ask(ControlService.createRelease, request, client.signal)
      .catch(() => undefined)
    await scene.run(cluster.random.below(12))
    client.abort(new Error('the client was killed'))
    this.#count('clientKilled')
    if (cluster.random.below(2) === 0) await this.#killLeader()
    await scene.run(200)
    const [newest] = await scene.history()
    return newest?.Number === before?.Number ? undefined : newest
  }

  /** Causes a fault after changes of the release, until it has ended. Returns true if it has cancelled the release. */
  async #disturb(release: Release, hitsWorker: boolean, cancels: boolean): Promise<boolean> {
    const { scene } = this
    const { random, clock } = scene.cluster
    const read = () => scene.view.get('release', `shop/${release.Number}`)
    const killPercent = [100, 30, 10][random.below(3)] ?? 0
    const cancelAt = random.below(12)
    const hitsBuilder = hitsWorker && release.Steps[0]?.Kind === 'build' && random.below(3) > 0
    const workerAt = hitsWorker && !hitsBuilder ? random.below(12) : undefined
    if (hitsBuilder) await this.#hitBuilder()
    let isCancelled = false
    for (let look = 0; look < MAX_LOOKS; look += 1) {
      const seen = read()
      if (seen === undefined || !isInProgress(seen)) break
      if (random.below(100) < killPercent) await this.#killLeader()
      if (look === workerAt) this.#hitWorker(scene.cluster.pick(scene.cluster.workers))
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

  /** The fault comes during the build, or while its result is copied. */
  async #hitBuilder(): Promise<void> {
    const { clock, random } = this.scene.cluster
    await clock.runUntil(() => this.#builds.builder !== undefined, 30_000)
    await this.scene.run(random.below(2) === 0 ? random.below(3_000) : 3_000 + random.below(600))
    this.#count('builderHit')
    this.#hitWorker(this.#builds.builder)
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

  #hitWorker(worker: SimWorker | undefined): void {
    const { cluster } = this.scene
    const fault = cluster.pick(['workerKilled', 'workerPowerCut', 'workerCutOff']) ?? ''
    this.#count(fault)
    if (worker === undefined) return
    if (fault !== 'workerCutOff') worker.crash(fault === 'workerPowerCut')
    else
      for (const name of cluster.managers.keys())
        cluster.cut.add(`${worker.nodeId}>${name}`).add(`${name}>${worker.nodeId}`)
  }
}

function hasRightResult({ kind, isCancelled, ended: { State, Error = '' } }: Trial): boolean {
  if (isCancelled) return State === 'cancelled'
  // A lost node is no failure, unless it takes a migration with it.
  if (Error.startsWith('the job ') && Error.endsWith(NODE_WENT_DOWN)) return State === 'failed'
  return State === (['crashing', 'badMigration', 'badBuild'].includes(kind) ? 'failed' : 'complete')
}

function listExpected({ services, build }: StackSketch): readonly string[] {
  return Object.entries(services)
    .flatMap(([name, { image, replicas = 1 }]) => {
      const line = `shop_${name} ${build && image === build.name ? toBuiltImage(build.context) : image}`
      return Array.from({ length: Number(replicas) || 0 }, () => line)
    })
    .sort()
}
