/** An env file that git does not track follows the rule of all untracked files. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../../proto/gen/control.ts'
import { StackActionRequest } from '../../../../../proto/gen/stops.ts'
import { containerOf } from '../../../../../src/manager/facts/service-state.ts'
import { findRunningContent } from '../../../../../src/manager/stacks/releases/model/variable-record.ts'
import { withContainer } from '../../../../../src/manager/stacks/releases/model/specs.ts'
import type { SentRelease } from '../../../../../src/shared/api-types/releases.ts'
import { START_STOPPED } from '../../../../../src/shared/releases/choices.ts'
import { toRequest, toRollback } from '../../../../sim/release-scene.ts'
import { apply, convert, deploy, envOf, listQuestions, toApply, toDeployment } from '../../../shared/access/projects.ts'
import type { Project, Texts } from '../../../shared/access/projects.ts'
import { Team } from '../../../shared/access/team.ts'

const services = {
  web: { image: 'app:${TAG:-1}', env_file: 'web.env', environment: { KEY: '${KEY:-dev}' } },
  tool: { profiles: ['tools'], environment: ['TOOL'] },
}
const files = { '.env': 'KEY=live\nTAG=2\nTOOL=t', 'web.env': 'URL=db://$KEY' }
const PRODUCTION = { services, files }

const fromGit = (team: Team, project: Project) => toDeployment(team, project, { Commit: 'a'.repeat(40) })
const withFiles = (changed: Texts): Project => ({ services, files: { ...files, ...changed } })
const imageOf = ({ scene }: Team) => containerOf(scene.service('shop_web')?.spec)?.image

async function startProduction(): Promise<Team> {
  const team = await Team.start()
  assert.deepEqual(await listQuestions(team, fromGit(team, PRODUCTION)), [])
  await team.scene.deploy(fromGit(team, PRODUCTION))
  return team
}

test('an edit of an env file arrives with consent, and stores nothing', async () => {
  const team = await startProduction()
  const edited = fromGit(team, withFiles({ '.env': 'KEY=rotated\nTAG=2' }))
  await assert.rejects(team.scene.begin({ ...edited, confirmed: [] }), /not in git: KEY \(\.env\)/)
  await team.scene.deploy({ ...edited, confirmed: ['local-variables'] })
  assert.deepEqual(envOf(team, 'web'), ['KEY=rotated', 'URL=db://rotated'])
  assert.equal(team.scene.view.get('stackVariables', 'shop'), undefined)
})

test("a client asks if it would replace one of production's values, and not if it only adds one", async () => {
  const team = await startProduction()
  const replacing = [
    withFiles({ 'web.env': 'URL=other' }),
    withFiles({ 'web.env': '' }),
    withFiles({ '.env': 'KEY=live' }),
    { services, shell: { KEY: 'laptop' } },
  ]
  for (const project of replacing)
    assert.deepEqual(await listQuestions(team, fromGit(team, project)), ['local-variables'], JSON.stringify(project))
  const harmless = [
    withFiles({ 'web.env': 'URL=db://$KEY\nNEW=1' }),
    { ...PRODUCTION, shell: { KEY: 'live', TAG: '3' } },
    { ...PRODUCTION, shell: { COMPOSE_PROFILES: 'tools' } },
  ]
  for (const project of harmless)
    assert.deepEqual(await listQuestions(team, fromGit(team, project)), [], JSON.stringify(project))

  await team.scene.deploy(fromGit(team, { ...PRODUCTION, shell: { COMPOSE_PROFILES: 'tools' } }))
  assert.deepEqual(await listQuestions(team, fromGit(team, PRODUCTION)), [])
})

test('without git, an edit of an env file arrives without a question', async () => {
  const team = await Team.start()
  await deploy(team, PRODUCTION)
  assert.deepEqual(await listQuestions(team, toDeployment(team, withFiles({ '.env': 'KEY=rotated' }))), [])
})

test("a client without the env files keeps production's values, but its shell and stored variables override them", async () => {
  const team = await startProduction()
  const colleague = { services, shell: { TAG: '3' } }
  assert.match(convert(team, colleague).warnings.join('\n'), /^\.env is missing here.*\nweb\.env is missing here/m)
  await team.scene.deploy({ ...fromGit(team, colleague), confirmed: [] })
  assert.deepEqual([imageOf(team), envOf(team, 'web')], ['app:3', ['KEY=live', 'URL=db://live']])
  await team.setVariables('admin', { KEY: 'rotated' })
  await apply(team)
  assert.deepEqual(envOf(team, 'web'), ['KEY=rotated', 'URL=db://rotated'])
})

test('a deleted optional env file stays in force, and the warning names its variables and how to remove them', async () => {
  const team = await Team.start()
  const optional = { web: { env_file: [{ path: 'debug.env', required: false }] } }
  await deploy(team, { services: optional, files: { 'debug.env': 'DEBUG=1\nTRACE=hush' } })
  assert.deepEqual(convert(team, { services: optional }).warnings, [
    'debug.env is missing here, so these variables keep the values of the running release: DEBUG, TRACE. ' +
      'To remove them, deploy with an empty debug.env',
  ])
  await deploy(team, { services: optional, files: { 'debug.env': '' } })
  assert.deepEqual(envOf(team, 'web'), [])
  assert.deepEqual(convert(team, { services: optional }).warnings, [])
})

test('after a rollback, a client without the env files keeps the values that run', async () => {
  const team = await startProduction()
  await team.scene.deploy(fromGit(team, withFiles({ '.env': 'KEY=rotated\nTAG=3' })))
  await team.scene.deploy(toRollback(1))
  const { Changes, Questions } = await team.scene.plan(fromGit(team, { services }))
  assert.deepEqual([Changes, Questions], [[], []])
  assert.deepEqual([imageOf(team), envOf(team, 'web')], ['app:2', ['KEY=rotated', 'URL=db://rotated']])
})

test('a value that only a deployment can change is kept too, and a line that nothing uses is not', async () => {
  const team = await Team.start()
  const chosen = { web: { env_file: '${STAGE:-dev}.env' } }
  await deploy(team, { services: chosen, files: { '.env': 'STAGE=live\nOTHER=hush', 'live.env': 'KEY=k' } })
  assert.doesNotMatch(findRunningContent(team.scene.view, 'shop').variablesJson!, /hush/)
  assert.deepEqual((await team.scene.plan(fromGit(team, { services: chosen }))).Changes, [])
})

test("a build's argument is kept, and its secret is not", async () => {
  const build = { context: 'https://git.test/shop.git', args: ['API'], secrets: ['token'] }
  const { request } = convert(await Team.start(), {
    services: { web: { build } },
    secrets: { token: { environment: 'TOKEN' } },
    files: { '.env': 'API=public\nTOKEN=hush' },
  })
  assert.deepEqual(request.Variables?.Sources.Defaults[0]?.Lines, [{ Name: 'API', Template: 'public' }])
})

test('one line names the stored variables that override different local values, and the command to store these', async () => {
  const team = await Team.start()
  await team.setVariables('admin', { KEY: 'stored', TAG: '2', 'web.env:URL': 'stored' })
  const listLines = (project: Project) => convert(team, project).warnings.filter((line) => line.includes('not used'))
  assert.deepEqual(listLines(PRODUCTION), [
    'your values of KEY, web.env:URL are not used, because the stack stores different ones; ' +
      'to store yours, run "essaim stack env set shop KEY=value"',
  ])
  const same = withFiles({ '.env': 'KEY=stored', 'web.env': 'URL=$KEY' })
  assert.deepEqual(listLines(same), [])
  assert.match(listLines({ ...same, shell: { TAG: '3' } }).join(), /values of TAG are/)
})

test('only the first release mentions unused, withheld and overriding variables of the stack', async () => {
  const team = await Team.start()
  const services = { web: { env_file: 'web.env' }, db: { env_file: 'db.env' } }
  const project = { services, files: { 'web.env': 'KEY=local\nPASSWORD=a', 'db.env': 'PASSWORD=b' } }
  await deploy(team, project)
  await team.setVariables('admin', { KEY: 'stored' })
  assert.match(convert(team, project).warnings.join(), /your values of KEY are not used/)
  await team.setVariables('admin', { PASSWORD: 'p', TYPO: 't' })
  await deploy(team, project)
  const { warnings, reminders } = convert(team, project)
  assert.deepEqual(warnings, [])
  assert.match(reminders.join(), /does not get the stack's PASSWORD.*your values of KEY are not used/)
})

test("in a delegated stack, a kept line neither reads the caller's variables nor chooses its files", async () => {
  const delegation = { repositories: [] }
  const team = await Team.start()
  const reader = { web: { env_file: 'web.env' } }
  await deploy(team, { services: reader, files: { 'web.env': 'LOOT=${AWS_SECRET}' } })
  assert.doesNotThrow(() => convert(team, { services: reader, delegation }))
  for (const own of [{ shell: { AWS_SECRET: 'hush' } }, { files: { '.env': 'AWS_SECRET=hush' } }])
    assert.throws(() => convert(team, { services: reader, delegation, ...own }), /LOOT would get .* your AWS_SECRET/)

  await deploy(team, { services: { web: { hostname: '$STAGE' } }, files: { '.env': 'STAGE=private' } })
  const choosing = { services: { web: { env_file: '${STAGE:-dev}.env' } }, files: { 'private.env': 'KEY=hush' } }
  assert.throws(() => convert(team, { ...choosing, delegation }), { code: 'stored-value' })
})

const withKey = (key: string): Project => ({
  services: { web: { environment: ['KEY'] }, worker: { environment: ['KEY'], depends_on: ['web'] } },
  files: { '.env': `KEY=${key}` },
})
const COLLEAGUE = { services: withKey('').services }
const readKeys = (team: Team) => ['web', 'worker'].flatMap((name) => envOf(team, name))

/** Deploys a `web` that no node can run, so that the release never reaches `worker`. */
async function failWith(team: Team, project: Project): Promise<void> {
  const placement = { constraints: ['node.labels.absent==true'] }
  const web = { ...project.services['web'], scale: 1, deploy: { placement } }
  const request = fromGit(team, { ...project, services: { ...project.services, web } })
  const { State } = await team.scene.deploy({
    ...request,
    confirmed: ['local-variables', START_STOPPED],
    timeoutMs: 5_000,
  })
  assert.equal(State, 'failed')
}

async function startAndTakeDown(...names: readonly string[]): Promise<Team> {
  const team = await Team.start()
  await team.scene.deploy(fromGit(team, withKey('leaked')))
  await team.scene.ask(
    ControlService.stopStack,
    StackActionRequest.create({ stack: 'shop', services: names, isDown: true }),
  )
  await team.scene.run(5_000)
  return team
}

test('the values of a failed first release are kept and protected', async () => {
  const team = await Team.start()
  await failWith(team, withKey('live'))
  assert.deepEqual(await listQuestions(team, toDeployment(team, withKey('laptop'))), ['local-variables'])
  await team.scene.deploy(fromGit(team, COLLEAGUE))
  assert.deepEqual(readKeys(team), ['KEY=live', 'KEY=live'])
})

for (const names of [[], ['web']]) {
  const command = ['down', ...names].join(' ')
  test(`neither a colleague nor a rollback brings back a key that a failed release has replaced after "${command}"`, async () => {
    for (const toNext of [(team: Team) => fromGit(team, COLLEAGUE), () => toRollback(1)]) {
      const team = await startAndTakeDown(...names)
      await failWith(team, withKey('rotated'))
      assert.deepEqual(readKeys(team), ['KEY=rotated', 'KEY=leaked'])
      assert.ok((await listQuestions(team, fromGit(team, withKey('leaked')))).includes('local-variables'))
      await team.scene.deploy({ ...toNext(team), confirmed: [START_STOPPED] })
      assert.deepEqual(readKeys(team), ['KEY=rotated', 'KEY=rotated'])
    }
  })
}

test('the values of a failed release outlast the history, and a manual change', async () => {
  const team = await startAndTakeDown('web')
  await failWith(team, withKey('rotated'))
  const unrelated = { services: { other: { constraint: 'node.labels.absent==true' } } }
  for (let count = 0; count < 10; count += 1) await team.scene.deploy({ ...toRequest(unrelated), timeoutMs: 2_000 })
  await team.scene.update('shop_worker', (spec) => withContainer(spec, { hostname: 'manual' }))
  await team.scene.run(60_000)
  await team.scene.deploy({ ...fromGit(team, COLLEAGUE), confirmed: [START_STOPPED] })
  assert.deepEqual(readKeys(team), ['KEY=rotated', 'KEY=rotated'])
})

test('a stored value is applied to the services that a failed release has not reached', async () => {
  const team = await startAndTakeDown('web')
  await team.setVariables('admin', { KEY: 'rotated' })
  await failWith(team, withKey('leaked'))
  const { Changes } = await team.scene.plan(await toApply(team))
  assert.ok(Changes.some(({ Name }) => Name === 'shop_worker'))
})

test('applying a value does not start the old code of a stopped service that a failed release has not reached', async () => {
  const team = await startAndTakeDown()
  await failWith(team, withKey('rotated'))
  await team.setVariables('admin', { KEY: 'corrected' })
  await assert.rejects(team.scene.plan(await toApply(team)), { code: 'missed-release' })
})

test('the values of a release that has rolled back are not kept', async () => {
  const team = await Team.start()
  await team.scene.deploy(fromGit(team, withKey('live')))
  await failWith(team, withKey('typo'))
  assert.deepEqual((await team.scene.plan(fromGit(team, COLLEAGUE))).Changes, [])
})

const TOOLS = { COMPOSE_PROFILES: 'tools' }
const withTool = (value: string): Project => ({
  services: {
    web: { environment: { KEY: '${KEY:-dev}' } },
    tool: { profiles: ['tools'], image: 'app:${TOOL_TAG:-1}', env_file: 'tool.env', environment: ['TOOL'] },
  },
  files: { '.env': `KEY=live\nTOOL_TAG=2\nTOOL=${value}`, 'tool.env': `TOKEN=${value}` },
})

/** The last release leaves the profile out, and removes `KEY`. */
async function startWithInactiveTool(more: SentRelease = {}): Promise<Team> {
  const team = await Team.start()
  for (const value of ['leaked', 'live']) await team.scene.deploy(fromGit(team, { ...withTool(value), shell: TOOLS }))
  await team.scene.deploy(toDeployment(team, { ...withTool('live'), files: { '.env': 'TOOL=live' } }, more))
  return team
}

test('the values of an inactive profile stay kept and protected, and a removed value does not return', async () => {
  // A push does not name the inactive services.
  for (const more of [{}, { Inactive: [] }]) {
    const team = await startWithInactiveTool(more)
    const colleague = { services: withTool('').services }
    await team.scene.deploy({ ...fromGit(team, colleague), confirmed: [] })
    const { Changes, Questions } = await team.scene.plan(fromGit(team, { ...colleague, shell: TOOLS }))
    assert.deepEqual([Changes, Questions], [[], []])
    const laptop = fromGit(team, { ...withTool('laptop'), shell: TOOLS })
    assert.deepEqual(await listQuestions(team, laptop), ['local-variables'])
  }
})

test('a rollback keeps the current values of an inactive profile', async () => {
  const team = await startWithInactiveTool()
  await deploy(team, { services: { ...withTool('').services, web: { image: 'app:3' } } })
  await team.scene.deploy(toRollback(1))
  assert.deepEqual(envOf(team, 'tool'), ['TOKEN=live', 'TOOL=live'])
})

test('a stored value reaches an inactive profile, and stays there when a client without the file enables it', async () => {
  const team = await startWithInactiveTool()
  await team.setVariables('admin', { TOKEN: 'rotated' })
  await apply(team)
  assert.deepEqual(envOf(team, 'tool'), ['TOKEN=rotated', 'TOOL=live'])
  await deploy(team, { services: withTool('').services, shell: TOOLS })
  assert.deepEqual(envOf(team, 'tool'), ['TOKEN=rotated', 'TOOL=live'])
})
