/** A stack is admin-only or delegated. deployer-canaries.test.ts looks for further cases. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService, UpdateServiceRequest } from '../../../../proto/gen/control.ts'
import { FailureAction, Mount, MountType, Node, UpdateState, type ServiceSpec } from '../../../../proto/gen/objects.ts'
import { containerOf } from '../../../../src/manager/facts/service-state.ts'
import { withContainer } from '../../../../src/manager/stacks/releases/model/specs.ts'
import { findAccount } from '../../../../src/shared/access/index.ts'
import { GRANTED_LABEL, STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { toRequest, toRollback, type ServiceSketch } from '../../../sim/release-scene.ts'
import { grant, grantBeforeUpgrade, Team, toChangedRequest, toGrants } from './team.ts'

const REFUSED = { code: 'not-granted' }

const web = (sketch: ServiceSketch = {}) => toRequest({ services: { web: sketch } })
const withSecret = (secret: string, sketch: ServiceSketch = {}) =>
  toChangedRequest({ services: { web: { secret, ...sketch } } }, { externalSecrets: [`shop_${secret}`] })

test('delegating a stack grants it what it uses, and no release adds a grant', async () => {
  const team = await Team.start()
  const { scene } = team
  await scene.deploy(web({ port: 8080, host: 'shop.test', directory: '/srv/shop' }))
  await team.add('ann')
  const used = { Ports: ['8080'], Domains: ['shop.test'], HostFolders: ['/srv/shop'] }
  assert.deepEqual({ ...findAccount(scene.view, 'shop').spec?.grants }, toGrants({ Stacks: ['shop'], ...used }))
  await team.as('ann', () =>
    scene.deploy(web({ image: 'app:2', port: 8080, host: 'shop.test', directory: '/srv/shop' })),
  )
  const services = { web: { port: 8081, directory: '/srv/shop' }, api: { host: 'api.test', directory: '/srv/api' } }
  for (const member of ['ann', 'admin'] as const)
    await assert.rejects(
      team.as(member, () => scene.plan({ services })),
      ({ message }: Error) => {
        const options = /"essaim stack grant shop (.*)"$/.exec(message)?.[1]?.match(/--\S+ \S+/g)
        assert.deepEqual(options?.sort(), ['--domain api.test', '--host-folder /srv/api', '--port 8081'])
        return true
      },
    )
})

test('a stack with a service that amounts to root cannot be delegated, and the error says how to split it', async () => {
  const team = await Team.start()
  await team.scene.deploy({ services: { web: {}, agent: { directory: '/etc' } } })
  await assert.rejects(team.add('ann'), { code: 'admin-only', message: /service shop_agent: .* the stack shop-admin$/ })
  assert.deepEqual([team.isDelegated, team.scene.view.count('user')], [false, 0])
  await team.scene.remove('shop_agent')
  await assert.rejects(team.add('ann'), /until a task of shop_agent has stopped/)
  await team.scene.run(10_000)
  await team.add('ann')
  // The history is no way around the grants.
  await assert.rejects(team.scene.begin(toRollback(1)), REFUSED)
})

test('delegating does not grant a volume that has a device', async () => {
  const team = await Team.start()
  await team.scene.deploy(web({ uploads: ['host_etc'] }))
  await team.scene.write((view) => {
    view.create('node', Node.fromPartial({ id: 'other', description: { deviceVolumes: { values: ['host_etc'] } } }))
  })
  await assert.rejects(team.add('ann'), { code: 'admin-only', message: /volume host_etc, which has a device/ })
})

test('a deployer neither enters nor restores a mount that its node has not checked', async () => {
  const team = await Team.start()
  const UNCHECKED = /use \/srv\/link as it was mounted before the stack was delegated/
  await team.scene.deploy(web({ directory: '/srv/link' }))
  await team.as('mallory', async (scene) => {
    const enter = () => scene.ask(ControlService.findContainer, { reference: 'shop_web.1', enters: true })
    await assert.rejects(enter(), UNCHECKED)
    await scene.update('shop_web', ({ task, ...spec }) => ({ ...spec, task: task && { ...task, forceUpdate: 1 } }))
    assert.ok(GRANTED_LABEL in (containerOf(scene.service('shop_web')?.spec)?.labels ?? {}))
    const version = scene.service('shop_web')?.meta?.version ?? 0
    const rollback = UpdateServiceRequest.create({ reference: 'shop_web', version, rollback: true })
    await assert.rejects(scene.ask(ControlService.updateService, rollback), UNCHECKED)
    await scene.deploy(web({ directory: '/srv/link', image: 'app:2' }))
    assert.equal((await scene.deploy(toRollback(1))).State, 'complete')
    await enter()
  })
})

test('a stack cannot be delegated during a release, whose services need not fit', async () => {
  const team = await Team.start()
  const services = {
    first: { replicas: 'job', runsMs: 20_000 },
    web: { directory: '/etc', needs: { first: 'COMPLETED' } },
  } as const
  await team.scene.begin({ services })
  await assert.rejects(team.add('ann'), { code: 'release-in-progress' })
})

test("an admin's release has the permissions of a delegated stack, so a deployer's values need no question", async () => {
  const team = await Team.start()
  await team.setVariables('mallory', { RUN: 'id' })
  await team.createSecret('mallory', 'shop_key')
  await grant(team.scene, { HostFolders: ['/srv/shop'] })
  assert.deepEqual((await team.scene.plan(withSecret('key', { directory: '/srv/shop' }))).Questions, [])
  await assert.rejects(team.scene.plan(withSecret('key', { directory: '/etc' })), REFUSED)
})

test("an admin's Docker client has the same permissions, but can still scale and remove", async () => {
  const team = await Team.start()
  const { scene } = team
  await scene.deploy(web({ port: 8080 }))
  await scene.deploy({ name: 'bank', services: { web: { directory: '/etc', replicas: 0 } } })
  await team.add('ann')
  await assert.rejects(
    scene.update('shop_web', (spec) => withContainer(spec, { privileged: true })),
    REFUSED,
  )
  const relabel = (name: string, stack: string) =>
    scene.update(name, (spec) => ({ ...spec, annotations: { name, labels: { [STACK_LABEL]: stack } } }))
  await assert.rejects(relabel('bank_web', 'shop'), REFUSED)
  await assert.rejects(relabel('shop_web', 'bank'), REFUSED)
  await grant(scene, {})
  await assert.rejects(
    scene.update('shop_web', (spec) => withContainer(spec, { args: ['a'] })),
    /--port 8080/,
  )
  await scene.update('shop_web', (spec) => ({
    ...spec,
    mode: { mode: { $case: 'replicated', value: { replicas: 0 } } },
  }))
  await scene.remove('shop_web')
})

test('a stack stays delegated after its users and its services are gone', async () => {
  const team = await Team.start()
  await team.as('mallory', (scene) => scene.deploy(web()))
  await team.removeDeployers()
  await team.scene.remove('shop_web')
  await grant(team.scene, {})
  await assert.rejects(team.scene.plan(web({ directory: '/etc' })), REFUSED)
})

test("a label on a deployer's secret does not lead an admin's rollback to the secret of another stack", async () => {
  const team = await Team.start()
  await team.createSecret('mallory', 'shop_key', { 'essaim.stack.file': 'bank_pw' })
  for (const request of [withSecret('key'), web()]) await team.as('mallory', (scene) => scene.deploy(request))
  await team.scene.deploy(toRollback(1))
  assert.equal(containerOf(team.scene.service('shop_web')?.spec)?.secrets[0]?.objectName, 'shop_key')
})

test("a name in a deployer's release does not lead an admin's rollback into a later stack", async () => {
  const team = await Team.start()
  await team.createSecret('mallory', 'shop_eu_key')
  for (const request of [withSecret('eu_key'), web()]) await team.as('mallory', (scene) => scene.deploy(request))
  await team.as('mallory', (scene) =>
    scene.ask(ControlService.removeSecret, { reference: 'shop_eu_key', force: false }),
  )
  await team.createSecret('admin', 'shop_eu_key', { [STACK_LABEL]: 'shop_eu' })
  await assert.rejects(team.scene.begin(toRollback(1)), /may not use the secret shop_eu_key/)
})

test('a stack gets no deployer while a paused update has left a task that amounts to root', async () => {
  const team = await Team.start()
  const { scene } = team
  const update = { failureAction: FailureAction.PAUSE, monitorNs: 5e9, delayNs: 60e9 }
  await scene.deploy(web({ directory: '/etc', replicas: 2, update }))
  await scene.update('shop_web', (spec) => withContainer(spec, { mounts: [], env: ['EXITS=1', 'RUNS_MS=100'] }))
  await scene.run(20_000)
  assert.equal(scene.service('shop_web')?.updateStatus?.state, UpdateState.PAUSED)
  await assert.rejects(team.add('ann'), /until a task of shop_web has stopped.*host directory \/etc/)
  assert.equal(team.isDelegated, false)
})

test('a delegated stack gets no further deployer while a task uses a revoked grant', async () => {
  const team = await Team.start()
  await team.scene.deploy(web({ directory: '/srv/shop' }))
  await team.add('ann')
  await grantBeforeUpgrade(team.scene, {})
  await assert.rejects(team.add('mallory'), /a task of shop_web .* --host-folder \/srv\/shop/)
})

test("an admin's write to a delegated stack cannot name an image that nobody has verified", async () => {
  const team = await Team.start()
  await team.as('mallory', (scene) => scene.deploy(web()))
  const withSeed = (seed: object) =>
    Mount.fromPartial({ type: MountType.VOLUME, source: 'shop_loot', target: '/loot', volume: { seed } })
  const mounts = [
    withSeed({ image: 'bank/private:1' }),
    withSeed({ copyImage: 'bank/private:1' }),
    Mount.create({ type: MountType.IMAGE, source: 'build.invalid/bank/web', target: '/loot' }),
  ]
  for (const mount of mounts) {
    const change = (spec: ServiceSpec) => withContainer(spec, { mounts: [mount] })
    await assert.rejects(team.scene.update('shop_web', change), /may not use \S*bank/)
    await assert.rejects(
      team.scene.plan(toChangedRequest({ services: { web: {} } }, {}, change)),
      /may not use \S*bank/,
    )
  }
})
