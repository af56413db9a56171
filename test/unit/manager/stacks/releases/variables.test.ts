/** Compose projects go the whole way to the leader, which gives them other values of their variables. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { containerOf } from '../../../../../src/manager/facts/service-state.ts'
import { withContainer } from '../../../../../src/manager/stacks/releases/model/specs.ts'
import { findRunningContent, readRecord } from '../../../../../src/manager/stacks/releases/model/variable-record.ts'
import { toRollback } from '../../../../sim/release-scene.ts'
import { grant, Team } from '../../../shared/access/team.ts'
import { APPLY, apply, convert, deploy, envOf, listQuestions } from '../../../shared/access/projects.ts'
import { toApply, toDeployment, toUndo, type Texts } from '../../../shared/access/projects.ts'

const route = (host: string) => ({ labels: { 'traefik.http.routers.r.rule': `Host(\`${host}\`)` }, expose: [80] })

const name = fc.constantFrom('A', 'B', 'C', 'D')
const template = fc.oneof(
  fc.constantFrom('plain', 'other', '$$A'),
  fc.tuple(name, fc.constantFrom('', ':-none', ':+yes', ':-$B')).map(([each, rest]) => `x\${${each}${rest}}y`),
)
const envFile = fc.dictionary(name, template).map((lines) =>
  Object.entries(lines)
    .map((line) => line.join('='))
    .join('\n'),
)
/** A text that is valid with any value of its variable. */
const setting = (start: string, ifSet: string, end = '') => name.map((each) => `${start}\${${each}:+${ifSet}}${end}`)
const service = fc.record(
  {
    environment: fc.dictionary(name, fc.option(template)),
    env_file: fc.shuffledSubarray(['.env', 'web.env', 'tracked.env']),
    command: fc.oneof(template, fc.tuple(template)),
    healthcheck: fc.record({ test: template }),
    labels: fc.oneof(fc.record({ note: template }), fc.tuple(setting('key', 's', '=$B'))),
    secrets: fc.tuple(fc.record({ source: fc.constant('key'), target: setting('key', 's') })),
    image: setting('app:1', '0'),
    ports: fc.tuple(setting('80', '80'), setting('53', '/udp')),
    volumes: fc.tuple(setting('/srv', '/b', ':/in:ro'), setting('/etc:/conf', 'ig', ':ro')),
    networks: fc.record({ default: fc.record({ aliases: fc.tuple(setting('alias', '2')) }) }),
    restart: setting('', 'on-failure'),
    platform: setting('', 'linux/amd64'),
    deploy: fc.record(
      {
        resources: fc.record({ limits: fc.record({ memory: setting('10', '0', 'm') }) }),
        placement: fc.record({ constraints: fc.tuple(setting('node.hostname != x', 'y')) }),
        update_config: fc.record({ order: setting('', 'start-first') }),
      },
      { requiredKeys: [] },
    ),
  },
  { requiredKeys: [] },
)
const value = fc.constantFrom('one', 'two words', 'pa$A', '{{x}}', '')
const project = fc.record({
  services: fc.record({ web: service, db: service, queue: fc.record({ scale: setting('0', '1') }) }),
  secrets: fc.record({ key: fc.record({ content: template }) }),
  files: fc.record({ '.env': envFile, 'web.env': envFile, 'tracked.env': envFile }),
  shell: fc.dictionary(name, value, { maxKeys: 1 }),
})
const stored = fc.dictionary(fc.constantFrom('A', 'B', 'C', 'NEW', 'web.env:A', 'tracked.env:NEW'), value, {
  maxKeys: 3,
})
const RUNS = { seed: Number(process.env['SEED'] ?? 1), numRuns: process.env['SEED'] ? 400 : 40 }

test('applying variables gives the same services as a deployment with them, and both can be undone', async () => {
  let applied = 0
  const property = fc.property(project, stored, stored, async (files, first, second) => {
    const team = await Team.start()
    await team.setVariables('admin', first)
    const { Number: number } = await deploy(team, files)
    const original = convert(team, files).request
    await team.setVariables('admin', second)
    const { Origin } = await apply(team)
    if (Origin === 'variables') applied += 1
    const { Changes, Questions } = await team.scene.plan(toDeployment(team, files))
    assert.deepEqual([Changes.filter(({ Kind }) => Kind === 'service'), Questions], [[], []])

    // Applying renews the release if no service changes.
    if (Origin !== 'variables') return
    const undo = toUndo(number)
    await team.scene.deploy(await team.scene.accept(undo, ...(await listQuestions(team, undo))))
    const { Services, Secrets } = convert(team, files).request
    assert.deepEqual([Services, Secrets], [original.Services, original.Secrets])
    const remaining = (await team.scene.plan(toDeployment(team, files))).Changes
    assert.deepEqual(
      remaining.filter(({ Kind }) => Kind === 'service'),
      [],
    )
  })
  await fc.assert(property, RUNS)
  assert.ok(applied > RUNS.numRuns / 4)
})

test("undoing removes a variable with the shell's value, if an env file had another value or none", async () => {
  for (const files of [{ '.env': 'C=two' }, { '.env': '' }]) {
    const team = await Team.start()
    const services = { web: { env_file: '.env', hostname: '$C' } }
    const { Number: number } = await deploy(team, { services, files, shell: { C: 'one' } })
    await team.setVariables('admin', { C: 'one' })
    await apply(team)
    await team.scene.deploy(toUndo(number))
    assert.deepEqual(team.scene.view.get('stackVariables', 'shop')?.values ?? {}, {})
  }
})

test('a client without the untracked env files changes no service, and leaves them to their owner', async () => {
  const property = fc.property(project, stored, async (owner, values) => {
    const team = await Team.start()
    await team.setVariables('admin', values)
    await deploy(team, owner)
    const colleague = { ...owner, files: { 'tracked.env': owner.files['tracked.env'] } }
    for (const client of [colleague, colleague, owner]) {
      const request = toDeployment(team, client, { Commit: 'a'.repeat(40) })
      const { Changes, Questions } = await team.scene.plan(request)
      assert.deepEqual([Changes, Questions], [[], []])
      await team.scene.deploy(request)
    }
  })
  await fc.assert(property, { ...RUNS, numRuns: RUNS.numRuns / 4 })
})

test('a client without .env gets its lines in their order, on which the values of references depend', async () => {
  const services = { web: { env_file: '.env', environment: { URL: '${URL}' } } }
  for (const lines of [
    ['HOST=db', 'URL=redis://${HOST:-localhost}'],
    ['URL=redis://${HOST:-localhost}', 'HOST=db'],
  ]) {
    const team = await Team.start()
    await deploy(team, { services, files: { '.env': lines.join('\n') } })
    const { Changes } = await team.scene.plan(toDeployment(team, { services, files: {} }))
    assert.deepEqual(Changes, [])
  }
})

test('storing the values of local files changes no service, and leaves none of them in use', async () => {
  const team = await Team.start()
  const property = fc.property(project, (generated) => {
    // The stack's variables win over the shell's, and over references within the files.
    const plain = Object.entries(generated.files).map(([path, text]) => [path, text.replaceAll('$', '')] as const)
    const files = { ...generated, files: Object.fromEntries(plain), shell: {} }
    const { request, localValues } = convert(team, files)
    const after = convert(team, files, localValues)
    assert.deepEqual(
      [after.request.Services, after.request.Secrets, after.localValues],
      [request.Services, request.Secrets, {}],
    )
  })
  await fc.assert(property, { ...RUNS, numRuns: RUNS.numRuns * 3 })
})

test('once a stack has variables, a new or changed value from a local file needs consent', async () => {
  const team = await Team.start()
  const services = { web: { env_file: ['.env', 'tracked.env'], environment: { MODE: 'live' } } }
  const withFiles = (local: string, tracked = '') =>
    toDeployment(team, { services, files: { '.env': local, 'tracked.env': tracked } })
  const first = await team.scene.plan(withFiles('DEBUG=hush'))
  assert.deepEqual(first.Questions, [])
  assert.deepEqual(first.Warnings, [])
  await team.scene.deploy(withFiles('DEBUG=hush'))
  await team.setVariables('admin', { KEY: 'k' })
  assert.deepEqual(await listQuestions(team, withFiles('DEBUG=hush\nKEY=mine\nMODE=dev', 'NEW=1')), [])
  for (const local of ['DEBUG=1', 'DEBUG=hush\nNEW=1', ''])
    assert.deepEqual(await listQuestions(team, withFiles(local)), ['local-variables'])
  assert.deepEqual(await listQuestions(team, toDeployment(team, { services, files: { 'tracked.env': '' } })), [])
})

test("once a stack has variables, another shell replaces no running value unasked, except for an image's", async () => {
  const team = await Team.start()
  const services = { web: { image: 'app:$TAG', hostname: '$HOST', environment: ['A=$A', 'B=${B:-dev}', 'C=$C'] } }
  const production = { TAG: '1', HOST: 'one', A: 'a', B: 'b' }
  const withShell = (shell: Texts) => ({
    ...toDeployment(team, { services, files: { '.env': 'C=c' }, shell }),
    confirmed: [],
  })
  await team.scene.deploy(withShell(production))
  assert.deepEqual(await listQuestions(team, withShell({ ...production, A: 'laptop' })), [])
  await team.setVariables('admin', { KEY: 'k' })
  assert.deepEqual(await listQuestions(team, withShell({ ...production, TAG: '2', UNUSED: 'x' })), [])
  const { B: _dropped, ...withoutB } = production
  const changed = ['A', 'C', 'HOST'].map((name) => ({ ...production, [name]: 'laptop' }))
  for (const shell of [...changed, withoutB])
    assert.deepEqual(await listQuestions(team, withShell(shell)), ['local-variables'], JSON.stringify(shell))
})

test('a change of one env file takes no variable of the stack from another, and gives none to .env, unasked', async () => {
  const team = await Team.start()
  const services = { web: { env_file: '.env' }, db: { env_file: 'db.env' }, pay: { env_file: 'tracked.env' } }
  const files = { '.env': '', 'db.env': 'PW=changeme', 'tracked.env': 'PW=changeme\nSTRIPE=test' }
  await team.setVariables('admin', { PW: 'p', STRIPE: 'live' })
  await deploy(team, { services, files })
  const edited = { services, files: { ...files, 'tracked.env': 'PW=laptop\nSTRIPE=test' } }
  assert.ok((await listQuestions(team, toDeployment(team, edited))).includes('replaced-variables'))
  const withoutPay = { services: { web: services.web, db: services.db }, files }
  assert.deepEqual(await listQuestions(team, toDeployment(team, withoutPay)), ['orphaned-variables'])

  await team.setVariables('admin', { 'db.env:PW': 'p', 'tracked.env:PW': 'p' }, ['STRIPE'])
  for (const project of [edited, withoutPay])
    assert.deepEqual(await listQuestions(team, toDeployment(team, project)), [])
  await deploy(team, edited)
  assert.deepEqual(envOf(team, 'web') ?? [], [])
})

test('a rollback that removes an env file does not give its variables to the services that read .env', async () => {
  const team = await Team.start()
  const web = { env_file: '.env' }
  await team.setVariables('admin', { MOVED: 'm' })
  await deploy(team, { services: { web }, files: { '.env': '' } })
  await team.setVariables('admin', { SMTP_PASSWORD: 'p' })
  const files = { '.env': '', 'mailer.env': 'SMTP_PASSWORD=\nMOVED=' }
  await deploy(team, { services: { web, mailer: { env_file: 'mailer.env' } }, files })
  await team.scene.deploy(toRollback(1))
  assert.deepEqual(envOf(team, 'web'), ['MOVED=m'])
  await team.setVariables('admin', { MOVED: 'n' })
  await apply(team)
  assert.deepEqual(envOf(team, 'web'), ['MOVED=n'])
})

test('each env file gets its own variables of the stack, also for a colleague who lacks it', async () => {
  const team = await Team.start()
  const services = { web: { env_file: 'web.env' }, db: { env_file: 'db.env' } }
  const files = { 'web.env': 'KEY=a\nPASSWORD=a', 'db.env': 'ROOT=b\nPASSWORD=b' }
  await team.setVariables('admin', { KEY: 'k', ROOT: 'r', PASSWORD: 'p', TYPO: 't', 'db.env:PASSWORD': 'd' })
  assert.match(
    convert(team, { services, files }).warnings.join('\n'),
    /web.env does not get the stack's PASSWORD.*\nno service uses .*: PASSWORD, TYPO/,
  )
  await deploy(team, { services, files })
  assert.deepEqual(
    [envOf(team, 'web'), envOf(team, 'db')],
    [
      ['KEY=k', 'PASSWORD=a'],
      ['PASSWORD=d', 'ROOT=r'],
    ],
  )
  await team.setVariables('admin', { 'web.env:PASSWORD': 'a' })
  const { Changes, Questions } = await team.scene.plan(toDeployment(team, { services }))
  assert.deepEqual([Changes, Questions], [[], []])
})

test('a variable replaces references and lines of env files, but never a literal', async () => {
  const team = await Team.start()
  const web = { env_file: ['.env', 'tracked.env'], environment: { MODE: 'literal', URL: 'db://$KEY' } }
  const files = {
    services: { web },
    files: { '.env': 'KEY=mine', 'tracked.env': 'LEVEL=git' },
    shell: { KEY: 'shell' },
  }
  await team.setVariables('admin', { MODE: 'a', KEY: 'a', LEVEL: 'a' })
  await deploy(team, files)
  assert.deepEqual(envOf(team, 'web'), ['KEY=a', 'LEVEL=a', 'MODE=literal', 'URL=db://a'])
  await team.setVariables('admin', { MODE: 'b', KEY: 'b', LEVEL: 'b' })
  await apply(team)
  assert.deepEqual(envOf(team, 'web'), ['KEY=b', 'LEVEL=b', 'MODE=literal', 'URL=db://b'])
})

test('a name that no env file lists reaches only .env, and another file with --for', async () => {
  const team = await Team.start()
  await team.setVariables('admin', { SMTP: 's', ROOT: 'r' })
  const services = { web: { env_file: 'web.env' }, db: { environment: ['ROOT'] } }
  await deploy(team, { services, files: { 'web.env': '' } })
  assert.deepEqual([envOf(team, 'web'), envOf(team, 'db')], [[], ['ROOT=r']])
  assert.match((await team.scene.plan(APPLY)).Warnings.join(), /no service uses .*: SMTP; .* --for FILE/)
  await team.setVariables('admin', { 'web.env:SMTP': 'w' })
  await deploy(team, {
    services: { web: services.web, db: { env_file: 'tracked.env' }, api: { env_file: '.env' } },
    files: { 'tracked.env': 'ROOT=' },
  })
  assert.deepEqual([envOf(team, 'web'), envOf(team, 'db'), envOf(team, 'api')], [['SMTP=w'], ['ROOT=r'], ['SMTP=s']])
  await deploy(team, { services: { web: services.web } })
  assert.match((await team.scene.plan(APPLY)).Warnings.join(), /shop_db keeps its values/)
})

test("a colleague's outdated env file takes a variable from a service only with consent", async () => {
  const team = await Team.start()
  const withFile = (text: string) =>
    toDeployment(team, { services: { web: { env_file: 'web.env' } }, files: { 'web.env': text } })
  await team.setVariables('admin', { KEY: 'k', SMTP: 's' })
  await team.scene.deploy(withFile('KEY=\nSMTP='))
  assert.deepEqual(await listQuestions(team, withFile('KEY=mine')), ['local-variables'])
  await team.setVariables('admin', {}, ['SMTP'])
  assert.deepEqual(await listQuestions(team, withFile('KEY=mine')), [])
})

test('no local value is recorded or stored unless a service uses it', async () => {
  const team = await Team.start()
  await team.setVariables('admin', { KEY: 'k' })
  const services = { web: { env_file: 'web.env', environment: { MODE: 'live', URL: '$USED' } } }
  const files = { '.env': 'USED=1\nOTHER=hush', 'web.env': 'KEY=hush\nMODE=hush' }
  const { request, localValues } = convert(team, { services, files, shell: { KEY: 'hush', AWS: 'hush' } })
  assert.doesNotMatch(JSON.stringify(request), /hush/)
  assert.deepEqual(localValues, { USED: '1' })
})

test('the only env file of a release of version 0.3 keeps the names that it does not list, and gets no others', async () => {
  const team = await Team.start()
  const toProject = (image: string) => ({
    services: { web: { image, env_file: 'tracked.env' }, db: { environment: ['ROOT'] } },
    files: { 'tracked.env': '' },
  })
  const Stack = { SMTP: 'old', ROOT: 'r' }
  await team.setVariables('admin', Stack)
  const { Services, Variables } = convert(team, toProject('app:1'), { 'tracked.env:SMTP': 'old', ROOT: 'r' }).request
  const Usage = { Mentioned: ['ROOT'], EnvFiles: { 'tracked.env': [] } }
  const old = { Services, Variables: { ...Variables!, Sources: { ...Variables!.Sources, Usage, Stack } } }
  await team.scene.deploy(toDeployment(team, toProject('app:1'), old))
  await team.setVariables('admin', { SMTP: 'new', LATER: 'l' })
  for (const step of [
    () => apply(team),
    () => deploy(team, toProject('app:2')),
    () => deploy(team, toProject('app:3')),
    () => team.scene.deploy(toRollback(1)),
  ]) {
    await step()
    assert.deepEqual(envOf(team, 'web'), ['SMTP=new'])
  }
})

test('without a record, as in a preview, the only env file keeps the variables that its services run with', async () => {
  const team = await Team.start()
  const files = { services: { web: { env_file: 'app.env' } } }
  const toSpecs = (values: Texts, running?: readonly object[]) =>
    convert(team, files, values, running).request.Services.map(({ Spec }) => Spec)
  const next = toSpecs({ HOSTS: 'new', LATER: 'l' }, toSpecs({ 'app.env:HOSTS': 'old' }))
  assert.match(JSON.stringify(next), /"Env":\["HOSTS=new"\]/)
})

test('a forgotten variable asks only if it had a value', async () => {
  const team = await Team.start()
  const services = { web: { environment: { A: '${KEY}', B: '${NEVER}', C: '${LEVEL:-info}' } } }
  await deploy(team, { services, shell: { KEY: 'k', LEVEL: 'debug' } })
  assert.deepEqual(await listQuestions(team, toDeployment(team, { services, shell: { KEY: 'other' } })), [])
  for (const shell of [{}, { KEY: '' }])
    assert.deepEqual(await listQuestions(team, toDeployment(team, { services, shell })), ['empty-variables'])
  await team.setVariables('admin', { KEY: '' })
  assert.deepEqual(await listQuestions(team, toDeployment(team, { services, shell: { LEVEL: 'debug' } })), [])
})

test('applying keeps changes by hand, and names a variable that needs a deployment', async () => {
  const team = await Team.start()
  await team.setVariables('admin', { KEY: 'old', DEBUG: '1' })
  await deploy(team, {
    services: { web: { env_file: ['web.env', { path: '${NAME:+web}.env', required: false }], hostname: 'a$DEBUG' } },
    files: { 'web.env': 'KEY=' },
    shell: { NAME: 'hush' },
  })
  assert.doesNotMatch(findRunningContent(team.scene.view, 'shop').variablesJson!, /hush/)
  await team.scene.update('shop_web', (spec) => withContainer(spec, { env: [...containerOf(spec)!.env, 'HAND=1'] }))
  await team.scene.run(20_000)
  await team.setVariables('admin', { NAME: 'other' })
  await assert.rejects(team.scene.plan(APPLY), /only a deployment can change NAME in services.web.env_file/)
  await team.setVariables('admin', { KEY: 'new' }, ['DEBUG'])
  assert.deepEqual(await listQuestions(team, await toApply(team)), ['empty-variables', 'partial-variables'])
  await apply(team, 'empty-variables', 'partial-variables')
  assert.deepEqual(envOf(team, 'web'), ['HAND=1', 'KEY=new'])
  assert.equal(containerOf(team.scene.service('shop_web')?.spec)?.hostname, 'a')
})

test('settings from extended files and label files get new values, beside variables that were not recorded', async () => {
  const team = await Team.start()
  const services = {
    base: { profiles: ['never'], hostname: '$HOST' },
    tool: { profiles: ['never'], scale: '$TOOLS' },
    web: { extends: { file: 'sub/base.yaml', service: 'app' }, label_file: 'labels', environment: ['KEY=${KEY:?}'] },
    api: { extends: 'base', profiles: ['api'] },
  }
  const files = { 'sub/base.yaml': 'services: { app: { user: $WHO } }', labels: 'who=$WHO' }
  const shell = { KEY: 'hush', TOOLS: '1', WHO: 'ann', HOST: 'a', COMPOSE_PROFILES: 'api' }
  await deploy(team, { services, files, shell })
  assert.doesNotMatch(JSON.stringify(readRecord(findRunningContent(team.scene.view, 'shop'))!.Settings), /hush/)
  await team.setVariables('admin', { WHO: 'bob', HOST: 'b' })
  assert.equal((await apply(team)).Changes.length, 2)
  assert.deepEqual((await team.scene.plan(toDeployment(team, { services, files, shell }))).Changes, [])
})

test('new settings are refused if they were not converted, are invalid, or the stack has changed since', async () => {
  const team = await Team.start()
  await deploy(team, { services: { web: { scale: '${COUNT:-0}' } } })
  await team.setVariables('admin', { COUNT: 'two' })
  await assert.rejects(toApply(team), /compose.yaml:1: services.web.scale must be a number/)
  await team.setVariables('admin', { COUNT: '2' })
  await assert.rejects(team.scene.plan(APPLY), { code: 'bad-release' })
  const request = await toApply(team)
  await team.scene.update('shop_web', (spec) => withContainer(spec, { image: 'app:2' }))
  await assert.rejects(team.scene.plan(request), { code: 'variables-changed' })
})

test('new settings meet the guards of a database', async () => {
  const team = await Team.start()
  team.scene.withFiles.add('/srv/a')
  const db = { image: 'postgres:${PG:-16}', scale: 1, volumes: ['${DATA:-/srv/a}:/var/lib/postgresql/data'] }
  await deploy(team, { services: { db } })
  await team.setVariables('admin', { PG: '15' })
  assert.deepEqual(await listQuestions(team, await toApply(team)), ['older-database:shop_db'])
  await team.setVariables('admin', { DATA: '/srv/b' }, ['PG'])
  assert.deepEqual(await listQuestions(team, await toApply(team)), ['other-data:shop_db'])
})

test('a job runs with its new values before its service, but not by itself after a rollback', async () => {
  const team = await Team.start()
  const app = { image: 'app:$TAG', scale: 1 }
  const services = {
    migrate: { ...app, environment: ['EXITS=0', 'RUNS_MS=1000', 'TOKEN'] },
    web: {
      ...app,
      depends_on: { migrate: { condition: 'service_completed_successfully' } },
      pre_start: [{ command: 'check', environment: ['EXITS=0', 'RUNS_MS=1000'] }],
    },
  }
  const listStarts = async (values: Texts): Promise<readonly string[]> => {
    const count = team.scene.starts.length
    await team.setVariables('admin', values)
    await apply(team)
    return team.scene.starts.slice(count).map((start) => `${start.service} ${start.image}`)
  }
  const toStarts = (tag: number) => ['migrate', 'web-pre-start-1', 'web'].map((key) => `shop_${key} app:${tag}`)
  await team.as('mallory', () => deploy(team, { services, shell: { TAG: '1', TOKEN: 'a' } }))
  assert.deepEqual(await listStarts({ TOKEN: 'b' }), ['shop_migrate app:1'])
  assert.deepEqual(await listStarts({ TAG: '2' }), toStarts(2))
  await team.scene.deploy(toRollback(0))
  assert.deepEqual(await listQuestions(team, await toApply(team)), ['undone-variables', 'undone-job:shop_migrate'])
  assert.deepEqual(await listStarts({ TAG: '1', TOKEN: 'c' }), [])
  assert.deepEqual(await listStarts({ TAG: '3' }), toStarts(3))
  assert.equal(envOf(team, 'migrate')?.at(-1), 'TOKEN=c')
})

test("a deployer's settings get neither more permissions by themselves, nor those of the admin who applies them", async () => {
  const traps = [{ cap_add: ['${TRAP:-CHOWN}'] }, { ports: ['${TRAP:+22:}80'] }, { volumes: ['${TRAP:+/etc:}/host'] }]
  for (const web of traps) {
    const team = await Team.start()
    const { Variables } = convert(team, { services: { web } }).request
    await team.as('mallory', (scene) =>
      scene.deploy(toDeployment(team, { services: { web: {} } }, { Variables: Variables! })),
    )
    await team.setVariables('admin', { TRAP: 'SYS_ADMIN' })
    for (const member of ['mallory', 'admin'] as const)
      await assert.rejects(
        team.as(member, () => apply(team)),
        { code: 'not-granted' },
      )
  }
})

test("a deployer's template cannot become a route for a host that was not granted", async () => {
  const team = await Team.start()
  await grant(team.scene, { Domains: ['shop.test'] })
  await team.as('mallory', () => deploy(team, { services: { web: route('${KEY:+bank.}shop.test') } }))
  await team.setVariables('admin', { KEY: 'new' })
  await assert.rejects(apply(team), /may not use the domain bank\.shop\.test/)
})

test('templates that expand without end are refused', async () => {
  const team = await Team.start()
  const lines = Array.from({ length: 40 }, (_, at) => `V${at + 1}=$V${at}$V${at}`)
  await deploy(team, { services: { web: { env_file: 'web.env' } }, files: { 'web.env': lines.join('\n') } })
  await team.setVariables('admin', { V0: 'x' })
  await assert.rejects(team.scene.plan(APPLY), { code: 'release-too-large' })
})

test('a lost domain and a renamed service are asked about together, and a pruned one is not', async () => {
  const team = await Team.start()
  await deploy(team, { services: { web: route('shop.test'), api: route('api.test') } })
  const mistaken = toDeployment(team, { services: { app: route('shop.test'), api: {} } })
  await assert.rejects(team.scene.begin(mistaken), /route for api.test\n.*:\n- shop_web is not in the file/)
  const renamed = toDeployment(team, { services: { app: route('shop.test'), api: route('api.test') } }, { Prune: true })
  assert.deepEqual(await listQuestions(team, renamed), [])
})

test('a secret with the longest name gets further versions', async () => {
  const team = await Team.start()
  const key = 'k'.repeat(59)
  for (const content of ['one', 'two', 'three', 'three'])
    await deploy(team, { services: { web: { secrets: [key] } }, secrets: { [key]: { content } } })
  assert.match(containerOf(team.scene.service('shop_web')?.spec)!.secrets[0]!.objectName, /^shop_k{48}\w{8}_v3$/)
})

test('a project with its own Traefik is told how to do without', async () => {
  const services = { proxy: { image: 'traefik:3', command: ['--providers.docker'] } }
  assert.match(
    convert(await Team.start(), { services }).warnings.join(),
    /essaim http import \.\/compose.yaml".*remove the service proxy/,
  )
})
