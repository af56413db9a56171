/** An action has the lowest permissions among its authors. deployer-canaries.test.ts looks for further cases. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../proto/gen/control.ts'
import { GitSource } from '../../../../proto/gen/objects.ts'
import { containerOf } from '../../../../src/manager/service-state.ts'
import type { ReleasePlan } from '../../../../src/shared/api-types/releases.ts'
import { IMAGE_LABEL, STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { toRequest, toRollback, type ServiceSketch } from '../../../sim/release-scene.ts'
import { ANNS_DIRECTORY, Team, toChangedRequest, desiredStackOf } from './team.ts'

const web = (sketch: ServiceSketch = {}) => toRequest({ services: { web: sketch } })
const withSecret = (secret: string, sketch: ServiceSketch = {}) =>
  toChangedRequest({ services: { web: { secret, ...sketch } } }, { externalSecrets: [`shop_${secret}`] })
const questionsOf = ({ Questions }: ReleasePlan): string => Questions.map(({ Text }) => Text).join()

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
  await assert.rejects(team.scene.begin(toRollback(1)), { code: 'not-confirmed', message: /now leads to shop_eu_key/ })
})

test("an admin's deployment needs confirmed variables, even if the deployer has removed them again", async () => {
  const team = await Team.start()
  const refusal = { code: 'not-confirmed', message: /^user mallory has changed .*: PORT\./m }
  await team.scene.deploy(web())
  await team.setVariables('mallory', { PORT: '02222' })
  await assert.rejects(team.scene.begin(web({ port: 2222 })), refusal)
  assert.equal(questionsOf(await team.scene.plan(toRollback(1))), '')
  await team.setVariables('mallory', {}, ['PORT'])
  await assert.rejects(team.scene.begin(web({ port: 2222 })), refusal)
  await team.setVariables('admin', {}, ['PORT'])
  await team.scene.begin(web({ port: 2222 }))
})

test("a request with a deployer's value is refused, although an admin has replaced that value since", async () => {
  const team = await Team.start()
  await team.setVariables('mallory', { PORT: '2222' })
  const variablesVersion = team.scene.view.get('stackVariables', 'shop')?.meta?.version
  await team.setVariables('admin', { PORT: '8080' })
  const request = toChangedRequest({ services: { web: { port: 2222 } } }, { variablesVersion })
  await assert.rejects(team.scene.begin(request), { code: 'variables-changed' })
})

test("deployers share variables, but not with a service that needs a colleague's grant", async () => {
  const team = await Team.start()
  await team.setVariables('mallory', { RUN: 'id' })
  assert.equal(questionsOf(await team.as('ann', (scene) => scene.plan(web()))), '')
  const withDirectory = web({ directory: ANNS_DIRECTORY })
  await team.as('ann', async (scene) => scene.deploy(await scene.accept(withDirectory, 'deployer-variables')))
  assert.equal(questionsOf(await team.as('ann', (scene) => scene.plan(withDirectory))), '')
  assert.match(questionsOf(await team.scene.plan(withDirectory)), /user ann has changed these variables/)
})

test("a deployer's image keeps its author through an admin's deployments, until the admin confirms it once", async () => {
  const team = await Team.start()
  const kept = { image: 'app:mallory', labels: { [IMAGE_LABEL]: 'app:1' } }
  await team.as('mallory', (scene) => scene.deploy(web(kept)))
  await team.scene.deploy(web(kept))
  assert.match(
    questionsOf(await team.scene.plan(web({ ...kept, directory: '/etc' }))),
    /user mallory has chosen its image app:mallory/,
  )
  await team.scene.deploy(await team.scene.accept(web({ ...kept, directory: '/etc' }), 'trust-deployer:shop_web'))
  assert.equal(questionsOf(await team.scene.plan(web({ ...kept, directory: '/root' }))), '')
})

test("Docker's client does not give one deployer's grant to the image of another", async () => {
  const team = await Team.start()
  const kept = { image: 'app:mallory', labels: { [IMAGE_LABEL]: 'app:1' } }
  await team.as('mallory', (scene) => scene.deploy(web(kept)))
  const update = (sketch: ServiceSketch) =>
    team.as('ann', (scene) => scene.update('shop_web', () => desiredStackOf(web(sketch)).services[0]!.spec!))
  await update({ ...kept, args: ['harmless'] })
  await assert.rejects(update({ ...kept, directory: ANNS_DIRECTORY }), { code: 'deployer-image' })
  await assert.rejects(update({ ...kept, directory: '/etc' }), { code: 'not-granted' })
})

test("a secret without an author counts as a deployer's, until an admin confirms it once", async () => {
  const team = await Team.start()
  await team.createSecret('admin', 'shop_key')
  const request = withSecret('key', { directory: '/etc' })
  assert.equal(questionsOf(await team.scene.plan(request)), '')
  await team.forgetAuthors()
  assert.match(
    questionsOf(await team.scene.plan(request)),
    /a deployer may have chosen the content of its secret shop_key/,
  )
  await team.scene.deploy(await team.scene.accept(request, 'trust-deployer:shop_web'))
  await team.scene.remove('shop_web')
  assert.equal(questionsOf(await team.scene.plan(request)), '')
})

test('after the upgrade, a stack with --git-admin deploys again with what it runs, without a question', async () => {
  const team = await Team.start()
  const version = (image: string) => withSecret('key', { image, directory: '/etc' })
  await team.createSecret('admin', 'shop_key')
  await team.scene.deploy(version('app:1'))
  await team.setVariables('mallory', { COLOUR: 'red' })
  await team.forgetAuthors()
  const source = GitSource.create({ id: 'shop', adminRights: true, branches: [{ stack: 'shop', release: 2 }] })
  await team.scene.write((view) => view.create('gitSource', source))
  await assert.rejects(team.scene.begin(version('app:2')), { code: 'not-confirmed' })
  // An earlier build has made this release from git with the variable.
  await team.scene.run(1_000)
  await team.scene.write((view) => {
    view.create('release', { ...view.get('release', 'shop/1')!, id: 'shop/2', number: 2, meta: undefined })
    view.create('releaseContent', { ...view.get('releaseContent', 'shop/1')!, id: 'shop/2', meta: undefined })
  })
  assert.equal((await team.scene.deploy(version('app:2'))).State, 'complete')
  assert.deepEqual(team.scene.view.get('stackVariables', 'shop')?.changedByDeployers, [])
  await assert.rejects(team.setVariables('mallory', { COLOUR: 'blue' }), { code: 'not-granted' })
})
