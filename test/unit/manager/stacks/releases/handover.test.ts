/** Which services start first, and when the proxies hold the requests of a route that needs them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService, UpdateServiceRequest } from '../../../../../proto/gen/control.ts'
import { UpdateOrder } from '../../../../../proto/gen/objects.ts'
import { PlannedGaps } from '../../../../../src/ingress/gaps.ts'
import { HttpChannel } from '../../../../../src/manager/dispatcher/assignments/http-channel.ts'
import { ReleaseScene, type ServiceSketch } from '../../../../sim/release-scene.ts'

const SERVICES: Readonly<Record<string, ServiceSketch>> = {
  web: { host: 'shop.test', needs: { declared: 'IN_ORDER', worker: 'IN_ORDER', ordered: 'IN_ORDER' } },
  app: {},
  declared: {},
  ordered: { update: { order: UpdateOrder.STOP_FIRST } },
  files: { directory: '/srv/files' },
  cache: { image: 'redis:7' },
  worker: {},
  unrelated: {},
}
const LOOKUPS: Readonly<Record<string, readonly string[]>> = { web: ['app'], app: ['files', 'cache'] }

/** Deploys the stack, and reports what nodes would observe. `moments` has an entry for each later commit. */
async function start() {
  const scene = await ReleaseScene.start()
  await scene.enableHttp()
  await scene.deploy({ services: SERVICES })
  const idOf = (name: string): string => scene.service(`shop_${name}`)!.id
  await scene.write((view) => {
    for (const name of Object.keys(SERVICES)) {
      const [task] = scene.tasks(`shop_${name}`)
      const links = { sockets: name === 'worker' ? 0 : 1, serviceIds: (LOOKUPS[name] ?? []).map(idOf) }
      view.update('task', { ...task!, status: { ...task!.status!, links } })
    }
  })

  const channel = new HttpChannel()
  const gaps = new PlannedGaps()
  const moments: { readonly isHeld: boolean; readonly isWhole: boolean }[] = []
  scene.cluster.leader()!.manager!.store.onCommit(({ changes }) => {
    if (channel.follow(changes)) channel.refresh(scene.view)
    const services = channel.items().flatMap(([, { item }]) => (item?.$case === 'httpService' ? item.value : []))
    gaps.follow({ services, endpoints: new Map() }, 0)
    moments.push({
      isHeld: gaps.deadlineMs({ targets: [{ id: idOf('web') }] }) > 0,
      isWhole: Object.keys(SERVICES).every((name) => scene.running(`shop_${name}`).length > 0),
    })
  })
  const describeOutcome = (): string => {
    assert.equal(moments.at(-1)?.isHeld, false)
    if (moments.every(({ isHeld, isWhole }) => isWhole && !isHeld)) return 'starts first'
    if (moments.every(({ isHeld }) => !isHeld)) return 'stops without a hold'
    return moments.every(({ isHeld, isWhole }) => isWhole || isHeld) ? 'pauses the route' : 'loses requests'
  }
  return { scene, describeOutcome }
}

for (const [name, what, outcome] of [
  ['app', "a server that the route's service connects to", 'starts first'],
  ['declared', 'a server in depends_on', 'starts first'],
  ['ordered', 'a needed server with the order stop-first', 'pauses the route'],
  ['files', 'an indirectly needed server with a writable mount', 'pauses the route'],
  ['cache', 'a needed database without a volume', 'pauses the route'],
  ['worker', 'a queue worker in depends_on', 'stops without a hold'],
  ['unrelated', 'a server that no route needs', 'stops without a hold'],
] as const)
  test(`in a release, ${what} ${outcome}`, async () => {
    const { scene, describeOutcome } = await start()
    for (const worker of scene.cluster.workers) worker.stopMs = 2_000
    const { Notes } = await scene.deploy({ services: { ...SERVICES, [name]: { ...SERVICES[name], args: ['--new'] } } })
    assert.equal(describeOutcome(), outcome)
    assert.equal(/the site paused for \d s/.test(Notes.join()), outcome === 'pauses the route')
  })

for (const [client, outcome] of [
  ['essaim', 'starts first'],
  ['docker', 'pauses the route'],
] as const)
  test(`a needed server that ${client} restarts ${outcome}`, async () => {
    const { scene, describeOutcome } = await start()
    const { spec, meta } = scene.service('shop_app')!
    const request = UpdateServiceRequest.create({
      reference: 'shop_app',
      version: meta!.version,
      choosesOrder: client === 'essaim',
    })
    await scene.ask(ControlService.updateService, {
      ...request,
      spec: { ...spec, task: { ...spec!.task, forceUpdate: 1 } },
    })
    await scene.run(20_000)
    assert.equal(scene.starts.filter(({ service }) => service === 'shop_app').length, 2)
    assert.equal(describeOutcome(), outcome)
  })

test('the crash of a needed server holds no request', async () => {
  const { scene, describeOutcome } = await start()
  const { worker, taskId } = scene.running('shop_app')[0]!
  worker.containers.exit(taskId, { exitCode: 1, error: '' })
  await scene.run(20_000)
  assert.equal(describeOutcome(), 'stops without a hold')
})
