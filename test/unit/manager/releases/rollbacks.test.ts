/** Rollbacks, the releases that are kept, routes of other stacks, and the rights of deployers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../proto/gen/control.ts'
import { ApiSettings, HttpSettings, StoredUser } from '../../../../proto/gen/objects.ts'
import { ProblemsRequest, type ProblemList } from '../../../../proto/gen/status.ts'
import { isWorse } from '../../../../src/manager/releases/answers.ts'
import { containerOf } from '../../../../src/manager/service-state.ts'
import { ReleaseScene, toRollback, type ServiceSketch, type StackSketch } from '../../../sim/release-scene.ts'

function version(number: number, more: Readonly<Record<string, ServiceSketch>> = {}): StackSketch {
  const image = `app:${number}`
  return {
    services: {
      web: { image, secret: 'key', config: 'page', needs: { migrate: 'COMPLETED' } },
      migrate: { image, replicas: 'job' },
      ...more,
    },
    secrets: { key: `key ${number}` },
    configs: { page: `page ${number}` },
  }
}

test('a rollback restores images and configs, keeps the secrets, removes newer services and runs no job', async () => {
  const scene = await ReleaseScene.start()
  for (const stack of [version(1), version(2), version(3, { extra: {} })]) await scene.deploy(stack)
  const count = scene.starts.length
  const release = await scene.deploy(toRollback(1))
  assert.deepEqual([release.State, release.Origin, release.RollbackTo], ['complete', 'rollback', 1])
  assert.deepEqual(
    scene.starts.slice(count).map(({ service }) => service),
    ['shop_web'],
  )
  assert.deepEqual(scene.listRunning(), ['shop_web app:1'])
  const { secrets = [], configs = [] } = containerOf(scene.service('shop_web')?.spec) ?? {}
  assert.deepEqual(
    [...secrets, ...configs].map(({ objectName }) => objectName),
    ['shop_key_v3', 'shop_page'],
  )
  assert.equal((await scene.deploy(toRollback(0))).RollbackTo, 3)
})

test('a rollback creates a pruned service and its network again, and keeps manual scaling', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: {}, cache: { network: 'back' } } })
  await scene.deploy({ prune: true, services: { web: { image: 'app:2' } } })
  assert.deepEqual(scene.names('network'), ['shop_default'])
  await scene.update('shop_web', (spec) => ({
    ...spec,
    mode: { mode: { $case: 'replicated', value: { replicas: 2 } } },
  }))
  await scene.deploy(toRollback(0))
  assert.deepEqual(scene.listRunning(), ['shop_cache app:1', 'shop_web app:1', 'shop_web app:1'])
})

test('a rollback starts no older database, unless the user insists', async () => {
  const scene = await ReleaseScene.start()
  const db = (image: string) => ({ db: { image, folder: '/srv/db' } })
  await scene.deploy(version(1, db('postgres:16')))
  await scene.deploy(version(2, db('postgres:17')))
  assert.match((await scene.plan(toRollback(1))).Warnings.join(), /the database shop_db stays as it is/)
  await scene.deploy(toRollback(1))
  assert.deepEqual(scene.listRunning(), ['shop_db postgres:17', 'shop_web app:1'])
  await scene.deploy({ ...version(3), prune: true })
  await assert.rejects(
    scene.plan(toRollback(1)),
    /postgres:16 may not be able to read files that postgres:17 has opened/,
  )
  await scene.deploy(toRollback(1, true))
  assert.equal(scene.imageOf('shop_db'), 'postgres:16')
})

test('ten releases are kept with their configs, and among them the last complete one', async () => {
  const scene = await ReleaseScene.start()
  for (let number = 1; number <= 13; number += 1) await scene.deploy(version(number))
  assert.deepEqual(
    (await scene.history()).map(({ Number }) => Number),
    [13, 12, 11, 10, 9, 8, 7, 6, 5, 4],
  )
  assert.deepEqual([scene.names('config').length, scene.names('secret').length], [11, 2])
  for (let count = 0; count < 11; count += 1)
    await scene.deploy(version(99, { migrate: { replicas: 'job', exits: 1 } }))
  const history = await scene.history()
  assert.deepEqual([history.length, history.at(-1)?.Number, scene.view.count('releaseContent')], [10, 13, 10])
})

test('a release may not share or take the route of another stack, unless a label says so', async () => {
  const scene = await ReleaseScene.start()
  await scene.write((view) =>
    view.update('cluster', {
      ...(view.cluster() ?? assert.fail()),
      http: HttpSettings.create({ enabled: true, httpPort: 80, httpsPort: 443 }),
    }),
  )
  await scene.deploy({ services: { web: { host: 'shop.test' } } })
  const staging = (labels: Readonly<Record<string, string>>): StackSketch => ({
    name: 'staging',
    services: { web: { host: 'shop.test', labels } },
  })
  const RULE = 'traefik.http.routers.r.rule'
  for (const labels of [
    {},
    { [RULE]: 'Host(`staging.test`) || Host(`SHOP.test`)' },
    { [RULE]: 'Host(`shop.test`) && PathPrefix(`/`)' },
    { [RULE]: 'PathPrefix(`/`)', 'traefik.http.routers.r.priority': '1000' },
  ])
    await assert.rejects(scene.plan(staging(labels)), { code: 'route-conflict' }, JSON.stringify(labels))
  for (const rule of ['Host(`staging.test`)', 'Host(`shop.test`) && PathPrefix(`/blog`)', 'PathPrefix(`/`)'])
    await scene.plan(staging({ [RULE]: rule }))
  await scene.deploy(staging({ 'essaim.http.shared': 'true' }))
  const kinds = async () =>
    (await scene.ask<ProblemList>(ControlService.getProblems, ProblemsRequest.create())).problems.map(
      ({ kind }) => kind,
    )
  assert.ok(!(await kinds()).includes('route-conflict'))
  await scene.update('staging_web', (spec) => ({
    ...spec,
    annotations: { name: 'staging_web', labels: { ...spec.annotations?.labels, 'essaim.http.shared': 'false' } },
  }))
  assert.equal((await kinds()).filter((kind) => kind === 'route-conflict').length, 2)
  assert.match(
    (await scene.plan({ services: { web: { image: 'app:2', host: 'shop.test' } } })).Warnings.join(),
    /compete/,
  )
})

async function withDeployer(): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start()
  await scene.write((view) => {
    const grants = { Stacks: { values: ['shop', 'blog'] }, Ports: { values: ['8080'] } }
    view.create(
      'user',
      StoredUser.fromPartial({ id: 'u1', spec: { annotations: { name: 'ci' }, role: 'deployer', grants, tasks: 6 } }),
    )
    view.update('cluster', { ...(view.cluster() ?? assert.fail()), api: ApiSettings.create({ enabled: true }) })
  })
  scene.caller = { kind: 'user', userId: 'u1', images: ['app:1', 'app:2'] }
  return scene
}

test("a deployer's release is refused as a whole before its first change", async () => {
  const scene = await withDeployer()
  for (const last of [{ port: 22 }, { folder: '/etc' }, { image: 'secret:1' }, { replicas: 5 }])
    await assert.rejects(scene.begin(version(1, { last })), {
      code: 'not-granted',
      message: /^service shop_last: user ci may not/,
    })
  await assert.rejects(scene.begin({ name: 'bank', services: {} }), { code: 'not-granted' })
  assert.deepEqual(
    (['service', 'network', 'secret', 'config'] as const).flatMap((kind) => scene.names(kind)),
    [],
  )
})

test('a rollback is judged by the rights of today, and so is each step of a running release', async () => {
  const scene = await withDeployer()
  await scene.deploy(version(1, { api: { port: 8080 } }))
  await scene.deploy(version(2, { api: {} }))
  const revoke = (grant: string) =>
    scene.write((view) => {
      const user = view.get('user', 'u1') ?? assert.fail()
      view.update('user', {
        ...user,
        spec: user.spec && { ...user.spec, grants: { ...user.spec.grants, [grant]: { values: [] } } },
      })
    })
  await revoke('Ports')
  await assert.rejects(scene.begin(toRollback(1)), /may not publish the port 8080/)
  const begun = await scene.begin(version(1, { api: {} }))
  await scene.run(500)
  await revoke('Stacks')
  scene.caller = { kind: 'local' }
  assert.match((await scene.end(begun)).Error ?? '', /user ci may not change the stack shop/)
  assert.equal(scene.imageOf('shop_web'), 'app:2')
})

test('a deployer cannot exceed its limits by a release that goes back', async () => {
  const scene = await withDeployer()
  await scene.deploy({ services: { web: { replicas: 5 } } })
  const begun = await scene.begin({ services: { web: {}, slow: { update: { monitorNs: 600e9 } } } })
  await scene.run(10_000)
  await scene.deploy({ name: 'blog', services: { web: { replicas: 4 } } })
  await scene.cancel(begun)
  assert.match(
    (await scene.end(begun)).Notes.join(),
    /shop_web has not gone back completely: .*exceed its limit of tasks/,
  )
  assert.equal(scene.running().length, 5)
})

for (const [what, old, fresh, expected] of [
  ['all answers are errors', [100, 0], [10, 10], true],
  ['one page in ten is broken', [500, 0], [200, 20], true],
  ['a new version without old traffic only fails', [0, 0], [12, 12], true],
  ['there are too few requests', [100, 0], [9, 9], false],
  ['there are a few errors at low traffic', [20, 0], [20, 4], false],
  ['the old version failed as often', [100, 40], [100, 45], false],
  ['the old version failed for its few requests too', [4, 4], [50, 50], false],
  ['a small rise is significant', [100_000, 100], [100_000, 1_000], false],
] as const)
  test(`the new tasks are ${expected ? '' : 'not '}worse if ${what}`, () => {
    const toAnswers = ([requests, errors]: readonly [number, number]) => ({ requests, errors })
    assert.equal(isWorse(toAnswers(old), toAnswers(fresh)), expected)
  })

test('a deployer can roll back a stack in which an admin has a service that stays as it is', async () => {
  const scene = await withDeployer()
  const { caller } = scene
  scene.caller = { kind: 'local' }
  await scene.deploy({ services: { backup: { folder: '/srv' } } })
  scene.caller = caller
  for (const number of [1, 2]) await scene.deploy(version(number))
  assert.equal((await scene.deploy(toRollback(0))).State, 'complete')
  assert.deepEqual(scene.listRunning(), ['shop_backup app:1', 'shop_web app:1'])
})
