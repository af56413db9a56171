/**
 * Generated versions of a site are released under generated traffic. `ESSAIM_TEST_RUNS` searches with more and new
 * cases.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { UpdateOrder } from '../../../../../proto/gen/objects.ts'
import { findReleaseCause } from '../../../../../src/shared/causes/releases.ts'
import { ReleaseScene, toRequest, type ServiceSketch } from '../../../../sim/release-scene.ts'
import { VisitedSite, type Program, type Visitors } from '../../../../sim/release-visitors.ts'

const RUNS = process.env['ESSAIM_TEST_RUNS']
const OPTIONS = { endOnFailure: true, ...(RUNS === undefined ? { numRuns: 3, seed: 1 } : { numRuns: Number(RUNS) }) }
const HOUR_MS = 3_600_000
const FAST: Program = () => 30

interface Site extends Visitors {
  readonly replicas: number
  readonly order: UpdateOrder
  /** The release changes a service behind the one with the route. */
  readonly isBehindProxy: boolean
}

const SITE = {
  replicas: fc.integer({ min: 1, max: 3 }),
  order: fc.constantFrom(UpdateOrder.START_FIRST, UpdateOrder.STOP_FIRST),
  pagesPerSecond: fc.constantFrom(0.5, 2, 10, 40),
  loops: fc.constantFrom(0, 0, 3),
  pollers: fc.constantFrom(0, 0, 1, 12),
  pollMs: fc.constantFrom(5_000, 25_000, 55_000),
  timeoutMs: fc.constantFrom(1_000, 5_000, 15_000, HOUR_MS),
  isBehindProxy: fc.boolean(),
}
const sites = fc.record(SITE)
const busySites = fc.record({
  ...SITE,
  pagesPerSecond: fc.constantFrom(10, 40),
  loops: fc.constant(0),
  pollers: fc.constantFrom(0, 1),
})
const STEADY: Site = {
  replicas: 1,
  order: UpdateOrder.START_FIRST,
  pagesPerSecond: 5,
  loops: 0,
  pollers: 0,
  pollMs: 0,
  timeoutMs: HOUR_MS,
  isBehindProxy: false,
}
const PROXIED: Site = { ...STEADY, order: UpdateOrder.STOP_FIRST, isBehindProxy: true }

async function begin(site: Site, old: Program, fresh: Program, change: ServiceSketch = {}) {
  const scene = await ReleaseScene.start()
  await scene.enableHttp()
  const app = {
    replicas: site.replicas,
    update: { order: site.order },
    constraint: 'node.hostname==w1',
  }
  const db = { image: 'postgres:16', directory: '/srv/db', constraint: 'node.hostname==w2' }
  const route = { host: 'shop.test', constraint: app.constraint }
  const toStack = (version: ServiceSketch) => ({
    services: site.isBehindProxy ? { web: route, app: version, db } : { web: { ...route, ...version }, db },
  })
  await scene.deploy(toStack(app))
  new VisitedSite(scene, site, (request) => (request.image === 'app:1' ? old : fresh)(request)).start()
  await scene.run(40_000)
  const next = toStack({ ...app, image: 'app:2', ...change })
  return { scene, next, begun: await scene.begin(next) }
}

/** Returns the code of the release's cause, or `complete`. */
async function release(...settings: Parameters<typeof begin>): Promise<string> {
  const { scene, begun } = await begin(...settings)
  const { State } = await scene.end(begun)
  assert.equal(scene.imageOf('shop_app') ?? scene.imageOf('shop_web'), State === 'complete' ? 'app:2' : 'app:1')
  return findReleaseCause(scene.view.get('release', 'shop/2') ?? assert.fail())?.code ?? State
}

/** Checks the outcome for generated sites, each with a number in the range. */
function check(
  from: fc.Arbitrary<Site>,
  range: fc.IntegerConstraints,
  outcome: RegExp,
  run: (site: Site, value: number) => Promise<string>,
) {
  return fc.assert(
    fc.property(from, fc.integer(range), async (site, value) => assert.match(await run(site, value), outcome)),
    OPTIONS,
  )
}

test('a version that hangs, immediately or after some seconds, rolls back', () =>
  check(sites, { min: 0, max: 5_000 }, /no-answers/, (site, afterMs) =>
    release(site, FAST, ({ taskAgeMs }) => (taskAgeMs < afterMs ? 30 : Infinity)),
  ))

test('a version in which some pages hang rolls back', () =>
  check(busySites, { min: 20, max: 90 }, /no-answers/, (site, percent) =>
    release(site, FAST, ({ page }) => (page * 100 < percent ? Infinity : 30)),
  ))

test('a version that needs seconds for each page rolls back', () =>
  check(
    fc.oneof(busySites, fc.record({ ...SITE, pollers: fc.constant(0) })),
    { min: 2_100, max: 30_000 },
    /slow-answers|no-answers/,
    (site, workMs) => release(site, FAST, () => workMs),
  ))

test('a version that starts slowly behind its open port rolls back', () =>
  check(busySites, { min: 12_000, max: 60_000 }, /slow-answers|no-answers/, (site, startMs) =>
    release(site, FAST, ({ taskAgeMs }) => Math.max(30, startMs - taskAgeMs)),
  ))

test('a version that crashes at any time of the watch rolls back', () =>
  check(sites, { min: 100, max: 9_900 }, /task-failed|server-errors/, (site, runsMs) =>
    release(site, FAST, FAST, { exits: 1, runsMs }),
  ))

test('a version with the same long polls is complete', () => {
  const polled = fc.record({
    ...SITE,
    pagesPerSecond: fc.constantFrom(0, 0.1, 2, 40),
    pollers: fc.integer({ min: 1, max: 60 }),
  })
  return check(polled, { min: 1, max: 300 }, /complete/, (site, seconds) =>
    release({ ...site, pollMs: seconds * 1_000 }, FAST, FAST),
  )
})

test('a version that is only a little slower is complete, however slow both are', () =>
  check(sites, { min: 1, max: 100 }, /complete/, (site, tenths) =>
    release(
      { ...site, timeoutMs: HOUR_MS },
      ({ page }) => (0.5 + page) * tenths * 100,
      ({ page }) => (0.5 + page) * tenths * 130,
    ),
  ))

test('a version is complete if the same pages hung before', () =>
  check(sites, { min: 1, max: 100 }, /complete/, (site, percent) => {
    const program: Program = ({ page }) => (page * 100 < percent ? Infinity : 30)
    return release(site, program, program)
  }))

test('a version that warms up for a moment is complete', () =>
  check(sites, { min: 0, max: 4_000 }, /complete/, (site, startMs) =>
    release({ ...site, timeoutMs: 15_000 }, FAST, ({ taskAgeMs }) => Math.max(30, startMs - taskAgeMs)),
  ))

test('a version with uploads may load behind its open port, but may not hang or stay slow', async () => {
  const site = { ...STEADY, order: UpdateOrder.STOP_FIRST }
  const releaseWithUploads = (program: Program) => release(site, FAST, program, { directory: '/srv/uploads' })
  assert.equal(await releaseWithUploads(({ taskAgeMs }) => Math.max(30, 20_000 - taskAgeMs)), 'complete')
  assert.equal(await releaseWithUploads(() => Infinity), 'no-answers')
  assert.match(await releaseWithUploads(() => 3_000), /slow-answers|no-answers/)
})

test('a crash within the watch fails the release, however late its node reports it', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: {} } })
  for (const worker of scene.cluster.workers) worker.exitReportMs = 20_000
  const { State, Error } = await scene.deploy({ services: { web: { exits: 1, runsMs: 4_500 } } })
  assert.equal(State, 'failed')
  assert.match(Error!, /exit/)
})

test('a release completes although its node cannot inspect the new task at first', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: { image: 'web:1' } } })
  const { workers } = scene.cluster
  for (const worker of workers) worker.failingInspections = 3
  const { State } = await scene.deploy({ services: { web: { image: 'web:2' } } })
  assert.equal(State, 'complete')
  assert.ok(workers.some(({ failingInspections }) => failingInspections === 0))
})

test('without any request, health decides', async () => {
  assert.equal(await release({ ...STEADY, pagesPerSecond: 0 }, FAST, () => Infinity), 'complete')
})

test('a single visitor who never gets a response fails the release', async () => {
  assert.equal(await release({ ...STEADY, pagesPerSecond: 0, loops: 1 }, FAST, () => Infinity), 'no-answers')
})

test('requests are evaluated for the whole of a long monitor period', async () => {
  const hangsLate: Program = ({ taskAgeMs }) => (taskAgeMs < 170_000 ? 30 : Infinity)
  assert.equal(await release(STEADY, FAST, hangsLate, { update: { monitorNs: 180e9 } }), 'no-answers')
})

test("requests that hang because the database's node is lost are no failure", async () => {
  let workMs = 30
  const { scene, begun } = await begin(STEADY, FAST, () => workMs)
  await scene.run(4_000)
  scene.running('shop_db')[0]?.worker.crash(true)
  workMs = Infinity
  const { State, Notes } = await scene.end(begun)
  assert.equal(State, 'complete')
  assert.match(Notes.join(), /a service that it needs has lost its node/)
})

const failing =
  (percent: number): Program =>
  ({ page }) =>
    page * 100 < percent ? 'error' : 30

test('a version in which pages fail rolls back, wherever the route is', () =>
  check(busySites, { min: 20, max: 100 }, /server-errors/, (site, percent) => release(site, FAST, failing(percent))))

test('errors that were there before do not block a partial fix', () =>
  check(sites, { min: 20, max: 100 }, /complete/, (site, percent) =>
    release({ ...site, pollers: 0 }, failing(percent), failing(percent - 10)),
  ))

test('a proxy may fail for a moment while it reconnects', async () => {
  assert.equal(await release(PROXIED, FAST, ({ taskAgeMs }) => (taskAgeMs < 3_000 ? 'error' : 30)), 'complete')
})

test('the errors of a failed release behind a proxy do not excuse those of the next one', async () => {
  const { scene, begun, next } = await begin(PROXIED, FAST, failing(100))
  for (const { Error, Notes } of [await scene.end(begun), await scene.deploy(next)]) {
    assert.match(
      Error!,
      /after the change of shop_app, shop_web responded to .* before the release, it did so for 0 of/,
    )
    assert.deepEqual(Notes, ['if the release is not to blame for these responses, repeat it with --skip-traffic-check'])
  }
})

for (const site of [STEADY, PROXIED])
  test(`a rollback that does not help says so${site.isBehindProxy ? ', behind a proxy' : ''}`, async () => {
    let isDataBroken = false
    const breaksData: Program = () => {
      isDataBroken = true
      return 'error'
    }
    const { scene, begun } = await begin(site, () => (isDataBroken ? 'error' : 30), breaksData)
    assert.match((await scene.end(begun)).Notes.join(), /not recovered: shop_web still responds .*rollback --data/)
  })

test('errors behind a proxy are no failure if the database has lost its node', async () => {
  let isLost = false
  const { scene, begun } = await begin(PROXIED, FAST, () => (isLost ? 'error' : 30))
  await scene.run(4_000)
  scene.running('shop_db')[0]?.worker.crash(true)
  isLost = true
  assert.equal((await scene.end(begun)).State, 'complete')
})

test('a release that only runs a job fails if the job breaks the site, and the job that repairs it completes', async () => {
  const scene = await ReleaseScene.start()
  await scene.enableHttp()
  const deploy = (image: string) =>
    scene.deploy({ services: { web: { host: 'shop.test' }, migrate: { replicas: 'job', image, runsMs: 20_000 } } })
  await deploy('app:1')
  let isBroken = false
  new VisitedSite(scene, STEADY, () => {
    if (scene.running('shop_migrate').length > 0) isBroken = scene.imageOf('shop_migrate') === 'app:2'
    return isBroken ? 'error' : 30
  }).start()
  await scene.run(40_000)
  const { Error, Notes } = await deploy('app:2')
  assert.match(Error!, /after the change of shop_migrate, shop_web responded/)
  assert.match(Notes.join(), /has not recovered/)
  assert.equal((await deploy('app:3')).State, 'complete')
})

for (const image of ['app:1', 'app:2'])
  test(`a pruned service comes back if the site fails without it, with ${image}`, async () => {
    const scene = await ReleaseScene.start()
    await scene.enableHttp()
    await scene.deploy({ services: { web: { host: 'shop.test' }, cache: {} } })
    let needsCache = true
    new VisitedSite(scene, STEADY, () =>
      needsCache && scene.running('shop_cache').length === 0 ? 'error' : 30,
    ).start()
    await scene.run(40_000)
    const pruned = { services: { web: { host: 'shop.test', image } }, prune: true }
    assert.match((await scene.deploy(pruned)).Error ?? '', /server error/)
    assert.equal(scene.running('shop_cache').length, 1)
    assert.match((await scene.deploy(pruned)).Error ?? '', /server error/)
    needsCache = false
    assert.equal((await scene.deploy(pruned)).State, 'complete')
  })

test('a new service that takes over a route is verified by its requests', async () => {
  const scene = await ReleaseScene.start()
  await scene.enableHttp()
  await scene.deploy({ services: { old: { host: 'shop.test' } } })
  const begun = await scene.begin({ services: { web: { host: 'shop.test' } }, prune: true })
  await scene.run(3_000)
  new VisitedSite(scene, STEADY, () => 'error').start()
  assert.match((await scene.end(begun)).Error ?? '', /server error/)
  assert.equal(scene.running('shop_old').length, 1)
})

test('a quiet site whose every request fails is watched until the verdict', async () => {
  for (const site of [STEADY, PROXIED])
    assert.equal(await release({ ...site, pagesPerSecond: 0.5 }, FAST, failing(100)), 'server-errors')
})

test('a failure by responses names the flag with which the same release completes', async () => {
  const { scene, next, begun } = await begin(STEADY, FAST, failing(100))
  assert.match((await scene.end(begun)).Notes.join(), /repeat it with --skip-traffic-check/)
  const { State, Notes } = await scene.deploy({ ...toRequest(next), confirmed: ['skip-traffic-check'] })
  assert.equal(State, 'complete')
  assert.match(Notes.join(), /only the health of the tasks is checked/)
})
