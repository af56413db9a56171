/** Which version of its tag each service gets. essaimd's part runs against a simulated cluster and registry. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { MountType, Mount, BuildSpec, type ServiceSpec } from '../../../proto/gen/objects.ts'
import { withContainer } from '../../../src/manager/stacks/releases/model/specs.ts'
import { imagesIn } from '../../../src/shared/service-spec/lookups.ts'
import type { SentRelease } from '../../../src/shared/api-types/releases.ts'
import { SHIPPED_DOCKERFILE } from '../../../src/shared/releases/built-images.ts'
import { toRollback } from '../../sim/release-scene.ts'
import { at, TagScene, toDesired, type Sketches } from '../../sim/tag-scene.ts'

const db = { image: 'postgres:17' }
const app = { image: 'app:latest' }
const withData = { ...app, directory: '/srv' }
const tool = { image: 'tool:latest', replicas: 'job' } as const
const PULL: SentRelease = { Confirmed: ['pull'] }
const FROM_CI: SentRelease = { KeepsImages: false }

const withPolicy = (PullPolicy: 'always' | 'missing'): SentRelease => ({
  Services: [{ Spec: { Name: 'shop_web' }, PullPolicy }],
})

/** Deploys version 1 of every tag, and then moves all tags to version 2. */
async function startWith(services: Sketches): Promise<TagScene> {
  const shop = await TagScene.start()
  assert.equal((await shop.deploy(services)).State, 'complete')
  shop.newest = 2
  return shop
}

const toImage = (image: string) => (spec: ServiceSpec) => withContainer(spec, { image })

test('after its tags have moved, a stack', async (t) => {
  const shop = await startWith({ db, web: withData, app })
  const cases: readonly (readonly [string, Sketches, SentRelease, string])[] = [
    ['keeps all versions', { db, web: withData, app }, {}, '1 1 1'],
    ['keeps the version of a changed service', { app: { ...app, args: ['-v'] } }, {}, '1'],
    ['gives its version to new services and steps', { cron: { ...app, preStart: [app] }, postgres: db }, {}, '1 1 1'],
    ['does that without lookups too', { cron: app }, { ResolveImage: 'changed' }, '1'],
    ['recognises another spelling', { db: { image: 'docker.io/library/postgres:17' }, x: { image: 'app' } }, {}, '1 1'],
    ['looks a new tag up', { db: { image: 'postgres:17.2' } }, {}, '2'],
    ['takes a digest from the file', { db: { image: at('postgres:17', 7) } }, {}, '7'],
    ['updates everything with --pull', { db, web: withData, app }, PULL, '2 2 2'],
    ['moves a whole tag for pull_policy: always', { db, web: withData, app }, withPolicy('always'), '1 2 2'],
    [
      'does the same for essaim.update',
      { db, web: app, app: { ...app, labels: { 'essaim.update': '5m' } } },
      {},
      '1 2 2',
    ],
  ]
  for (const [name, file, sent, versions] of cases)
    await t.test(name, async () => assert.equal(await shop.choose(file, sent), versions))

  await t.test('looks each tag up once', async () => {
    shop.lookedUp.length = 0
    await shop.choose({ db, web: withData, app, cron: { ...app, preStart: [app] } })
    assert.deepEqual(shop.lookedUp.toSorted(), ['app:latest', 'postgres:17'])
  })

  await t.test('mounts the version that it runs', async () => {
    const desired = toDesired({ proxy: { image: 'nginx:1' } })
    const mounts = [Mount.fromPartial({ type: MountType.IMAGE, source: 'app', target: '/static' })]
    const services = desired.services.map((each) => ({ ...each, spec: withContainer(each.spec!, { mounts }) }))
    const pinned = await shop.pin({ ...desired, services })
    assert.deepEqual(imagesIn(pinned.services[0]?.spec?.task), [at('nginx:1', 2), at('app:latest', 1)])
  })

  await t.test('names a newer image only if its user may expect to get it', async () => {
    assert.deepEqual((await shop.pin(toDesired({ db, web: withData, app }))).warnings, [])
    const { warnings } = await shop.pin(toDesired({ web: withData, app }), FROM_CI)
    assert.match(warnings.join('\n'), /^newer versions are not deployed: app:latest; .*--pull.*$/)
    assert.deepEqual((await shop.pin(toDesired({ web: withData }), FROM_CI)).warnings, [])
  })

  await t.test('updates base images with --pull, but does not rebuild shipped files', async () => {
    const builds = ['FROM node', SHIPPED_DOCKERFILE].map((dockerfile) => BuildSpec.fromPartial({ dockerfile }))
    const listPulls = async (sent: SentRelease) =>
      (await shop.pin({ ...toDesired({ db }), builds }, sent)).builds.map(({ pull }) => pull)
    assert.deepEqual(await listPulls({}), [false, false])
    assert.deepEqual(await listPulls(PULL), [true, false])
    await assert.rejects(listPulls({ ...PULL, ResolveImage: 'never' }), { code: 'bad-release' })
  })

  await t.test('takes an image that was loaded on a manager', async () => {
    shop.lookup = { isPulled: false }
    assert.equal(await shop.choose({ db }), '2')
  })

  await t.test("does not take a manager's copy of a deleted tag for a newer version", async () => {
    shop.lookup = { isCopy: true }
    assert.equal(await shop.choose({ db }, PULL), '1')
  })
})

test('a deployment from CI fails only if it changes nothing, and a service without data or policy may be outdated', async () => {
  const file = { db, web: app }
  const shop = await startWith(file)
  await assert.rejects(shop.plan(file, FROM_CI), {
    code: 'newer-images',
    message: /:\n {2}app:latest has a newer version\nTo/,
  })
  await shop.plan(file)
  await shop.plan(file, { ...FROM_CI, ...withPolicy('missing') })
  await shop.plan(file, { ...FROM_CI, ResolveImage: 'changed' })
  await shop.plan({ ...file, db: { ...db, args: ['-F'] } }, FROM_CI)

  for (const [lookup, code] of [
    [{ refusal: 'too many requests' }, 'registry-refused'],
    [{ outage: 'timeout' }, 'image-unavailable'],
  ] as const) {
    shop.lookup = lookup
    assert.deepEqual((await shop.plan(file)).Changes, [])
    await assert.rejects(shop.plan(file, FROM_CI), { code: 'newer-images' })
    await assert.rejects(shop.plan(file, withPolicy('always')), { code })
  }
})

test('a pull changes no service, and applies to the next deployment but not to new variables', async () => {
  const shop = await startWith({ db, web: app })
  await shop.pull('app')
  shop.newest = 3
  assert.deepEqual(shop.scene.listRunning(), [at('shop_db postgres:17', 1), at('shop_web app:latest', 1)])
  assert.equal(await shop.choose({ web: app }, { ApplyVariables: true }), '1')
  assert.equal(await shop.choose({ db, web: app }), '1 2')
  shop.lookup = { outage: 'timeout' }
  assert.equal(await shop.choose({ db, web: app }), '1 2')
})

test('a pull does not undo a later update of a service', async () => {
  const shop = await startWith({ web: app, app })
  await shop.pull('app')
  await shop.scene.update('shop_web', toImage(at('app:latest', 3)))
  assert.equal(await shop.choose({ web: app, app }), '3 3')
})

test('services that run different versions of a tag keep them until a pull', async () => {
  const file = { app, web: withData }
  const shop = await startWith(file)
  await shop.scene.update('shop_app', toImage(at('app:latest', 2)))
  assert.equal(await shop.choose({ ...file, cron: app }), '2 1 1')
  assert.match((await shop.plan(file)).Warnings.join(), /services keep different versions of app:latest/)
  await shop.deploy(file)
  assert.deepEqual((await shop.plan(file)).Warnings, [])
  await shop.pull('app')
  assert.equal(await shop.choose({ ...file, cron: app }), '2 2 2')
})

test('a half-updated stack that is removed does not return to the version before its pulls', async () => {
  const shop = await startWith({ app, web: app })
  await shop.pull('app')
  await shop.deploy({ web: app })
  await shop.scene.remove('shop_app')
  await shop.pull('tool')
  shop.newest = 3
  await shop.pull('app')
  await shop.scene.remove('shop_web')
  assert.equal(await shop.choose({ app, web: app }), '3 3')
})

test('a rollback discards pulls, also for jobs, which it does not change', async () => {
  const file = { web: app, migrate: { ...app, replicas: 'job' }, tool } as const
  const shop = await startWith(file)
  await shop.pull('app', 'tool')
  shop.newest = 3
  await shop.deploy(file, PULL)
  await shop.scene.deploy(toRollback(1))
  assert.equal(await shop.choose(file), '1 1 1')
})

test('an automatic rollback discards the pulls of all images, and says so', async () => {
  const shop = await startWith({ db, web: app })
  await shop.pull('app', 'postgres:17')
  const failed = await shop.deploy({ web: { ...app, exits: 1 } })
  assert.match(failed.Notes.join(), /discarded the pulled images/)
  assert.equal(await shop.choose({ db, web: app }), '1 1')
})

test('a stack of an earlier version has no record, but keeps its versions even after its removal', async () => {
  const shop = await TagScene.start()
  await shop.deploy({ db })
  await shop.scene.write((view) => view.remove('stackTags', 'shop'))
  await shop.scene.remove('shop_db')
  shop.newest = 2
  assert.equal(await shop.choose({ db }), '1')
})

test("every service gets the version that Compose would find in its machine's image store", async () => {
  const file: Sketches = { web: app, app, worker: { image: 'worker:latest' }, tool }
  const names = fc.subarray(Object.keys(file), { minLength: 1 })
  const step = fc.tuple(fc.constantFrom('pull', 'up', 'up --pull', 'remove'), names)
  const property = fc.property(fc.array(step, { minLength: 8, maxLength: 10 }), async (steps) => {
    const shop = await TagScene.start()
    const local = new Map<string, number>()
    for (const [command, selected] of steps) {
      const tags = selected.map((name) => file[name]?.image ?? '')
      const services = Object.fromEntries(selected.map((name) => [name, file[name] ?? {}]))
      const existing = selected.map((name) => `shop_${name}`).filter((name) => shop.scene.service(name))
      if (command === 'remove') await shop.scene.remove(...existing)
      else if (command === 'pull') await shop.pull(...tags)
      else await shop.deploy(services, command === 'up' ? {} : PULL)

      const fetched = tags.filter((tag) => command.endsWith('pull') || (command === 'up' && !local.has(tag)))
      for (const tag of fetched) local.set(tag, shop.newest)
      shop.newest += 1
      const expected = Object.values(file).map(({ image = '' }) => local.get(image) ?? shop.newest)
      assert.equal(await shop.choose(file), expected.join(' '))
    }
  })
  await fc.assert(property, { numRuns: 3 })
})
