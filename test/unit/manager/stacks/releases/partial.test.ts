/** Releases of some services of a project. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ReleaseRequest } from '../../../../../proto/gen/releases.ts'
import { forgetStack } from '../../../../../src/manager/stacks/releases/running/ending.ts'
import { readDependencies } from '../../../../../src/manager/stacks/stops/selection.ts'
import { toRequest, toRollback, type StackSketch } from '../../../../sim/release-scene.ts'
import { apply, convert, deploy, envOf, toDeployment } from '../../../shared/access/projects.ts'
import { desiredStackOf, Team } from '../../../shared/access/team.ts'
import { OLD, shop, withShop } from './shop.ts'

function only(name: string, stack: StackSketch, isRecreated?: true): ReleaseRequest {
  const request = toRequest(stack)
  const whole = desiredStackOf(request)
  const services = whole.services
    .filter((each) => each.name === `shop_${name}`)
    .map((each) => ({ ...each, isRecreated }))
  const omittedServices = whole.services.map((each) => each.name)
  return { ...request, target: { $case: 'desired', value: { ...whole, services, omittedServices, isPartial: true } } }
}

test('a partial release neither changes nor prunes the other services, and keeps their order', async () => {
  const scene = await withShop()
  const dependencies = readDependencies(scene.view, 'shop')
  const request = only('web', { ...shop('app:2'), prune: true })
  assert.doesNotMatch((await scene.plan(request)).Warnings.join(), /not in the file/)
  const { State, Selected } = await scene.deploy(request)
  assert.deepEqual([State, Selected], ['complete', ['shop_web']])
  const mixed = ['shop_db postgres:16', 'shop_web app:2', 'shop_web app:2', 'shop_worker app:1']
  assert.deepEqual(scene.listRunning(), mixed)
  assert.equal(scene.imageOf('shop_migrate'), 'app:1')
  assert.deepEqual(readDependencies(scene.view, 'shop'), dependencies)
  assert.equal((await scene.deploy(request)).Number, 2)

  await scene.deploy(shop('app:3'))
  await scene.deploy(toRollback(0))
  assert.deepEqual(scene.listRunning(), mixed)
  await scene.deploy(toRollback(1))
  assert.deepEqual(scene.listRunning(), OLD)
})

test('a service is recreated once: neither a deployment nor a rollback repeats that', async () => {
  const scene = await withShop()
  const countStarts = (): number => scene.starts.filter(({ service }) => service === 'shop_worker').length
  await scene.deploy(only('worker', shop('app:1'), true))
  assert.equal(countStarts(), 2)
  await scene.deploy(shop('app:1', { web: { image: 'app:2' } }))
  await scene.deploy(toRollback(2))
  assert.equal(countStarts(), 2)
})

test('a selection has its dependencies, also behind its profile, and only their secrets', async () => {
  const team = await Team.start()
  const services = {
    tool: { profiles: ['tools'], depends_on: ['helper'] },
    helper: { profiles: ['tools'], links: ['db'] },
    sibling: { profiles: ['tools'] },
    db: { secrets: ['password'] },
    web: { secrets: ['key'] },
  }
  const project = { services, secrets: { password: { content: '1' }, key: { content: '2' } } }
  const { Services, Secrets, Unselected, Inactive } = convert(team, { ...project, only: ['tool'] }).request
  assert.deepEqual(
    Services.map(({ Spec }) => Spec['Name']),
    ['shop_db', 'shop_helper', 'shop_tool'],
  )
  assert.deepEqual(
    [Secrets.map(({ Name }) => Name), Unselected, Inactive],
    [['shop_password'], ['shop_web'], ['shop_sibling']],
  )
  assert.throws(() => convert(team, { ...project, only: ['wbe'] }), /no such service: wbe/)

  await deploy(team, { ...project, only: ['tool'] })
  await team.scene.deploy(toDeployment(team, project, { Prune: true }))
  assert.deepEqual(team.scene.names('service'), ['shop_db', 'shop_helper', 'shop_tool', 'shop_web'])
})

test('an omitted service gets new values in the templates with which it was deployed', async () => {
  const team = await Team.start()
  const toProject = (version: string) => {
    const service = { environment: { URL: `${version}/$KEY` } }
    return { services: { web: service, worker: service } }
  }
  const listValues = () => [envOf(team, 'web'), envOf(team, 'worker')].flat()
  await team.setVariables('admin', { KEY: 'leaked' })
  await deploy(team, toProject('v1'))
  await team.setVariables('admin', { KEY: 'second' })
  const partial = await deploy(team, { ...toProject('v2'), only: ['web'] })
  assert.deepEqual(listValues(), ['URL=v2/second', 'URL=v1/leaked'])
  await apply(team)
  assert.deepEqual(listValues(), ['URL=v2/second', 'URL=v1/second'])

  await team.setVariables('admin', { KEY: 'third' })
  await deploy(team, toProject('v3'))
  await team.scene.deploy(toRollback(partial.Number))
  assert.deepEqual(listValues(), ['URL=v2/third', 'URL=v1/third'])
})

test('applying variables does not claim success while the images of two services have different tags', async () => {
  const team = await Team.start()
  const services = { web: { image: 'app:$TAG' }, worker: { image: 'app:$TAG' } }
  await team.setVariables('admin', { TAG: '1' })
  await deploy(team, { services })
  await team.setVariables('admin', { TAG: '2' })
  await deploy(team, { services, only: ['web'] })
  await assert.rejects(apply(team), { code: 'needs-deployment' })
  await team.setVariables('admin', { TAG: '1' })
  await assert.rejects(apply(team), { code: 'needs-deployment' })

  await deploy(team, { services })
  await team.setVariables('admin', { TAG: '3' })
  await apply(team)
  assert.equal(team.scene.imageOf('shop_worker'), 'app:3')
})

test("applying variables does not give a service another service's version of a config", async () => {
  const team = await Team.start()
  const services = { web: { configs: ['page'] }, worker: { configs: ['page'] } }
  await team.setVariables('admin', { KEY: 'first' })
  await deploy(team, { services, configs: { page: { content: 'v1 $KEY' } } })
  await deploy(team, { services, configs: { page: { content: 'v2 $KEY' } }, only: ['web'] })
  await team.setVariables('admin', { KEY: 'second' })
  await assert.rejects(apply(team), /different versions of the config shop_page/)
})

test('a partial release does not answer the question about "docker stack deploy" for the other services', async () => {
  const team = await Team.start()
  await deploy(team, { services: { web: {}, worker: {} } })
  await team.scene.write((view) => forgetStack(view, 'shop'))
  const services = { web: { user: 'www' }, worker: { user: 'www' } }
  for (const name of ['web', 'worker'])
    await team.scene.deploy(await team.scene.accept(toDeployment(team, { services, only: [name] }), 'first-deployment'))
  await deploy(team, { services: { web: {}, worker: {} } })
})

test('a new service with a port raises no question after a first release of only its database', async () => {
  const team = await Team.start()
  const services = { db: {}, web: { ports: ['8080:80'] } }
  await deploy(team, { services, only: ['db'] })
  const { Questions } = await team.scene.plan(toDeployment(team, { services }))
  assert.deepEqual(Questions, [])
})
