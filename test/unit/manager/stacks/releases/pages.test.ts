/** Releases of a site without visitors, on a simulated cluster. The test responds for the leader's essaimd. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService, type PageQuery, type VisitedPage } from '../../../../../proto/gen/control.ts'
import { FailureAction } from '../../../../../proto/gen/objects.ts'
import { ReleaseScene, toRequest, toRollback, type ServiceSketch } from '../../../../sim/release-scene.ts'

type Page = Partial<Pick<VisitedPage, 'status' | 'missing'>>

const toStack = (app: ServiceSketch) => ({ services: { web: { host: 'shop.test' }, app } })

/** @param respond gets the number of earlier requests to the same version of the backend */
async function start(respond: (image: string | undefined, earlier: number) => Page): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start()
  await scene.enableHttp()
  const leader = scene.cluster.leader() ?? assert.fail()
  const images: (string | undefined)[] = []
  const write = async ({ id, urls }: PageQuery): Promise<void> => {
    const image = scene.imageOf('shop_app')
    const page = respond(image, images.filter((each) => each === image).length)
    images.push(image)
    const serviceId = scene.service('shop_web')?.id ?? ''
    const pages = urls.map((url) => ({ url, serviceId, status: 200, missing: [], ...page }))
    await leader.ask(ControlService.answerPageQuery, { id, pages })
  }
  const watch = leader.manager?.control.handlers['watchPageQueries'] as unknown as (...args: object[]) => unknown
  void watch({}, { write }, { caller: { kind: 'local' }, signal: new AbortController().signal })
  assert.equal((await scene.deploy(toStack({}))).State, 'complete')
  return scene
}

const CASES: readonly (readonly [string, old: Page, fresh: Page, RegExp])[] = [
  [
    'a new server error rolls back',
    {},
    { status: 500 },
    /^failed .* shop_app, https:\/\/shop.test responds with status 500.*--skip-traffic-check/,
  ],
  ['a newly missing script rolls back', {}, { missing: ['/a.js'] }, /^failed .*https:\/\/shop.test\/a.js, which/],
  ['an old server error gets a note', { status: 502 }, { status: 500 }, /^complete .*responds with status 500/],
  [
    'a script that was missing before passes, even if renamed',
    { missing: ['/a.js'] },
    { missing: ['/b.js'] },
    /^complete undefined $/,
  ],
  ['a fix with a missing script stays', { status: 500 }, { missing: ['/a.js'] }, /^complete .*does not load/],
  ['a new login passes without a note', {}, { status: 401 }, /^complete undefined $/],
]

for (const [name, old, fresh, expected] of CASES)
  test(name, async () => {
    const scene = await start((image) => (image === 'app:1' ? old : fresh))
    const { State, Error, Notes } = await scene.deploy(toStack({ image: 'app:2' }))
    assert.match(`${State} ${Error} ${Notes.join()}`, expected)
    assert.equal(scene.imageOf('shop_app'), State === 'failed' ? 'app:1' : 'app:2')
  })

test('a broken page rolls back, although the last step belongs to a side service that crashes', async () => {
  const scene = await start((image) => ({ status: image === 'app:2' ? 500 : 200 }))
  const withExporter = (image: string) => ({
    services: { ...toStack({ image }).services, exporter: { exits: 1, directory: '/srv/exporter' } },
  })
  await scene.deploy(withExporter('app:1'))
  const { Cause, Notes } = await scene.deploy(withExporter('app:2'))
  assert.deepEqual([Cause?.Code, scene.imageOf('shop_app')], ['page-failed', 'app:1'])
  assert.match(Notes.join(), /a task of shop_exporter has failed/)
})

test('a backend that starts slowly passes', async () => {
  const scene = await start((image, earlier) => ({ status: image === 'app:2' && earlier < 3 ? 502 : 200 }))
  assert.equal((await scene.deploy(toStack({ image: 'app:2' }))).State, 'complete')
})

test('the flag and failure_action let a broken page pass, and a rollback to it is verified', async () => {
  const scene = await start((image) => ({ status: image === 'app:2' ? 500 : 200 }))
  const skipping = { ...toRequest(toStack({ image: 'app:2' })), confirmed: ['skip-traffic-check'] }
  assert.equal((await scene.deploy(skipping)).State, 'complete')
  await scene.deploy(toStack({}))
  assert.equal((await scene.deploy(toRollback(2))).Cause?.Code, 'page-failed')
  const update = { failureAction: FailureAction.CONTINUE }
  assert.equal((await scene.deploy(toStack({ image: 'app:2', update }))).State, 'complete')
})
