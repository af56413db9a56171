/** What rollbacks and failed releases do with variables, and when applying variables would undo another change. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ServiceMode, type ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { containerOf } from '../../../../../src/manager/facts/service-state.ts'
import { withContainer } from '../../../../../src/manager/stacks/releases/model/specs.ts'
import { readStored } from '../../../../../src/manager/stacks/releases/model/variable-record.ts'
import { toRollback } from '../../../../sim/release-scene.ts'
import { APPLY, apply, convert, deploy, envOf } from '../../../shared/access/projects.ts'
import { toApply, toDeployment, toUndo, type Texts } from '../../../shared/access/projects.ts'
import { desiredStackOf, Team } from '../../../shared/access/team.ts'

const storedOf = ({ scene }: Team) => ({ ...readStored(scene.view, 'shop') })

/** Returns the image, the environment, and the content of the secrets and configs. */
function describeWeb({ scene }: Team): string {
  const { image, env, secrets, configs } = containerOf(scene.service('shop_web')?.spec)!
  const files = [
    ...secrets.map(({ objectId }) => scene.view.get('secret', objectId)),
    ...configs.map(({ objectId }) => scene.view.get('config', objectId)),
  ]
  return [image, ...env, ...files.map((file) => String(file?.spec?.data))].join(' ')
}

const SHOP = {
  services: { web: { image: 'app:${TAG:-1}', environment: ['KEY'], secrets: ['token'], configs: ['conf'] } },
  secrets: { token: { environment: 'TOKEN' } },
  configs: { conf: { content: 'password=$PASSWORD' } },
}
const FIRST = { KEY: 'k1', TOKEN: 't1', PASSWORD: 'p1' }
const SECOND = { TAG: '2', KEY: 'k2', TOKEN: 't2', PASSWORD: 'p2' }

/** Deploys `SHOP` with the first values, and applies these. */
async function startShop(values: Texts): Promise<Team> {
  const team = await Team.start()
  await team.setVariables('admin', FIRST)
  await deploy(team, SHOP)
  await team.setVariables('admin', values)
  await apply(team)
  return team
}

test('a rollback keeps the values of the stack, the shell and local files, and returns those in git', async () => {
  const team = await Team.start()
  const web = { image: 'app:$TAG', env_file: ['web.env', 'tracked.env'], environment: ['URL=db://$KEY', 'CI', 'TAG'] }
  for (const version of ['1', '2']) {
    await team.setVariables('admin', { KEY: version })
    const files = { 'web.env': `LOCAL=${version}`, 'tracked.env': `CODE=${version}` }
    await deploy(team, { services: { web }, files, shell: { CI: version, TAG: version } })
  }
  assert.match((await team.scene.plan(toRollback(1))).Warnings.join(), /keep their current values: CI, LOCAL, URL;/)
  await team.scene.deploy(toRollback(0))
  assert.deepEqual(envOf(team, 'web'), ['CI=2', 'CODE=1', 'LOCAL=2', 'TAG=1', 'URL=db://2'])
  await assert.rejects(team.scene.plan(toRollback(1)), /differs only in the values of variables/)
  await team.scene.deploy(toUndo(1))
  assert.deepEqual(envOf(team, 'web'), ['CI=1', 'CODE=1', 'LOCAL=1', 'TAG=1', 'URL=db://1'])
})

test('a rollback brings a dropped line back, but no old value of a renamed secret or env file', async () => {
  for (const renamed of ['a.env', 'b.env']) {
    const team = await Team.start()
    const toProject = (secret: string, file: string, text: string) => ({
      services: { web: { env_file: file, secrets: [secret] } },
      secrets: { [secret]: { environment: 'TOKEN' } },
      files: { [file]: text },
    })
    await team.setVariables('admin', { TOKEN: 'leaked' })
    await deploy(team, toProject('first', 'a.env', 'KEY=leaked\nOLD=1'))
    await team.setVariables('admin', { TOKEN: 'fresh' })
    await deploy(team, toProject('second', renamed, 'KEY=fresh'))
    await team.scene.deploy(toRollback(1))
    const { env, secrets } = containerOf(team.scene.service('shop_web')?.spec)!
    assert.deepEqual(env, ['KEY=fresh', 'OLD=1'])
    assert.equal(String(team.scene.view.get('secret', secrets[0]!.objectId)?.spec?.data), 'fresh')
  }
})

test('a stack without a record gets no question, and a rollback to such a release says what returns', async () => {
  const team = await Team.start()
  await team.setVariables('admin', { KEY: 'old' })
  const files = { services: { web: { env_file: '.env' } }, files: { '.env': 'DEBUG=0' } }
  const request = toDeployment(team, files)
  await team.scene.deploy({
    ...request,
    target: { $case: 'desired', value: { ...desiredStackOf(request), variablesJson: undefined } },
  })
  await team.setVariables('admin', { KEY: 'new' })
  await assert.rejects(team.scene.plan(APPLY), { code: 'needs-deployment' })
  await team.scene.deploy({ ...toDeployment(team, files), confirmed: [] })
  assert.match((await team.scene.plan(toRollback(1))).Warnings.join(), /get their old values: KEY/)
})

test('a rollback restores the image, but no rotated password of an environment, a secret or a config', async () => {
  const team = await startShop(SECOND)
  assert.match(
    (await team.scene.plan(toRollback(0))).Warnings.join(),
    /values of TAG.*--old-variables.*KEY, shop_conf;/,
  )
  await team.scene.deploy(toRollback(0))
  assert.equal(describeWeb(team), 'app:1 KEY=k2 t2 password=p2')
  await team.scene.deploy(toUndo())
  assert.equal(describeWeb(team), 'app:1 KEY=k2 t2 password=p2')
  assert.deepEqual(storedOf(team), { KEY: 'k2', TOKEN: 't2', PASSWORD: 'p2' })
})

test('a rollback that would only keep the values of a config is refused', async () => {
  const team = await startShop({ PASSWORD: 'p2' })
  await assert.rejects(team.scene.plan(toRollback(0)), /differs only in the values of variables/)
})

test("a deployer's one command undoes each kind of variable permanently", async () => {
  for (const values of [SECOND, ...Object.entries(SECOND).map((entry) => Object.fromEntries([entry]))]) {
    const team = await startShop(values)
    await team.as('ann', (scene) => scene.deploy(toUndo()))
    assert.equal(describeWeb(team), 'app:1 KEY=k1 t1 password=p1')
    assert.deepEqual(storedOf(team), FIRST)
    assert.deepEqual((await team.scene.plan(await toApply(team))).Changes, [])
    await team.setVariables('admin', { TAG: '3', KEY: 'k3' })
    await apply(team)
  }
})

test('a failed release returns to the specs that ran, and one command then undoes its variables', async () => {
  const team = await Team.start()
  const migrate = { scale: 1, environment: ['EXITS=0', 'RUNS_MS=1000', 'TOKEN'] }
  const web = { scale: 1, hostname: '$TOKEN' }
  const needs = { migrate: { condition: 'service_completed_successfully' } }
  await team.setVariables('admin', { TOKEN: 'a' })
  const services = { migrate, web: { ...web, env_file: [{ path: 'web.env', required: false }], depends_on: needs } }
  await deploy(team, { services })
  const ran = containerOf(team.scene.service('shop_web')?.spec)
  await team.setVariables('admin', { TOKEN: 'b', 'web.env:EXITS': '1' })
  assert.equal((await apply(team)).State, 'failed')
  assert.deepEqual(containerOf(team.scene.service('shop_web')?.spec), ran)
  assert.equal((await team.scene.deploy(toUndo())).State, 'complete')
  assert.deepEqual(storedOf(team), { TOKEN: 'a' })
  await team.setVariables('admin', { TOKEN: 'c' })
  assert.equal((await apply(team)).State, 'complete')
})

test('undoing asks before a value is lost, and keeps equal values and those of other releases', async () => {
  const team = await Team.start()
  const web = { env_file: '.env' }
  await deploy(team, { services: { web }, files: { '.env': 'LOCAL=same' } })
  const others = { LOCAL: 'same', ROOT: 'r' }
  await team.setVariables('admin', others)
  await deploy(team, { services: { web, db: { environment: ['ROOT'] } } })
  await team.setVariables('admin', { UNRELEASED: 'u' })
  await team.scene.deploy(await team.scene.accept(toUndo(1), 'lost-variables'))
  assert.deepEqual(storedOf(team), others)
})

test('undoing restores a variable that needs a deployment, or names it if version 0.3 has not recorded it', async () => {
  for (const isOld of [false, true]) {
    const team = await Team.start()
    const toProject = (image: string) => ({ services: { web: { image, environment: ['${NAME}=1'] } } })
    await team.setVariables('admin', { NAME: 'GOOD' })
    const record = convert(team, toProject('app:1')).request.Variables!
    const Variables = isOld ? { ...record, Sources: { ...record.Sources, Stack: {} } } : record
    await team.scene.deploy(toDeployment(team, toProject('app:1'), { Variables }))
    await team.setVariables('admin', { NAME: 'BAD' })
    await deploy(team, toProject('app:2'))
    assert.equal(/has not recorded NAME/.test((await team.scene.plan(toUndo())).Warnings.join()), isOld)
    await team.scene.deploy(toUndo())
    assert.deepEqual(storedOf(team), { NAME: isOld ? 'BAD' : 'GOOD' })
  }
})

const scale = (spec: ServiceSpec): ServiceSpec => ({
  ...spec,
  mode: ServiceMode.fromPartial({ mode: { $case: 'replicated', value: { replicas: 2 } } }),
})
const MANUAL_CHANGES: Readonly<Record<string, (spec: ServiceSpec) => ServiceSpec>> = {
  KEY: (spec) => withContainer(spec, { env: ['KEY=hand', 'OTHER=0'] }),
  WORD: (spec) => withContainer(spec, { args: ['hand'] }),
  TAG: (spec) => withContainer(spec, { image: 'app:3' }),
  COUNT: scale,
}

test('applying asks before it undoes a manual change, also after other releases, and only then', async () => {
  const web = { image: 'app:$TAG', scale: '$COUNT', command: ['$WORD'], environment: ['KEY', 'OTHER'] }
  for (const [name, change] of Object.entries(MANUAL_CHANGES)) {
    const team = await Team.start()
    await team.setVariables('admin', { KEY: '0', WORD: '0', TAG: '0', COUNT: '0', OTHER: '0' })
    await deploy(team, { services: { web } })
    await team.scene.update('shop_web', change)
    await team.scene.run(20_000)
    await team.setVariables('admin', { OTHER: '1' })
    await apply(team)
    await team.setVariables('admin', { [name]: '1' })
    await apply(team, 'manual-changes')
    await team.setVariables('admin', { [name]: '0' })
    await apply(team)
  }
})
