/** Compose projects go the whole way to the leader, which gives them other values of their variables. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import { ReleaseRequest } from '../../../../../proto/gen/releases.ts'
import { containerOf } from '../../../../../src/manager/service-state.ts'
import { withContainer } from '../../../../../src/manager/stacks/releases/specs.ts'
import { findRunningContent, readRecord } from '../../../../../src/manager/stacks/releases/variables/record.ts'
import { toRollback } from '../../../../sim/release-scene.ts'
import { grant, Team, desiredStackOf } from '../../../shared/access/team.ts'
import { APPLY, convert, toApply, toDeployment, type Project, type Texts } from '../../../shared/access/projects.ts'

const apply = async (team: Team, ...risks: readonly string[]) =>
  team.scene.deploy(await team.scene.accept(await toApply(team), ...risks))
const deploy = (team: Team, project: Project) => team.scene.deploy(toDeployment(team, project))
const envOf = ({ scene }: Team, name: string) => containerOf(scene.service(`shop_${name}`)?.spec)?.env
const listQuestions = async ({ scene }: Team, request: ReleaseRequest) => [
  ...new Set((await scene.plan(request)).Questions.map(({ ID }) => ID)),
]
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

test('applying variables gives the same services as a deployment with them', async () => {
  let applied = 0
  const property = fc.asyncProperty(project, stored, stored, async (files, first, second) => {
    const team = await Team.start()
    await team.setVariables('admin', first)
    await deploy(team, files)
    await team.setVariables('admin', second)
    if ((await apply(team)).Origin === 'variables') applied += 1
    const { Changes, Questions } = await team.scene.plan(toDeployment(team, files))
    assert.deepEqual([Changes.filter(({ Kind }) => Kind === 'service'), Questions], [[], []])
  })
  await fc.assert(property, RUNS)
  assert.ok(applied > RUNS.numRuns / 4)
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
  fc.assert(property, { ...RUNS, numRuns: RUNS.numRuns * 3 })
})

test('once a stack has variables, a new or changed value from a local file needs consent', async () => {
  const team = await Team.start()
  const services = { web: { env_file: ['.env', 'tracked.env'], environment: { MODE: 'live' } } }
  const withFiles = (local: string, tracked = '') =>
    toDeployment(team, { services, files: { '.env': local, 'tracked.env': tracked } })
  const first = await team.scene.plan(withFiles('DEBUG=hush'))
  assert.deepEqual(first.Questions, [])
  assert.match(first.Warnings.join(), /not in git: DEBUG \(\.env\)/)
  await team.scene.deploy(withFiles('DEBUG=hush'))
  await team.setVariables('admin', { KEY: 'k' })
  assert.deepEqual(await listQuestions(team, withFiles('DEBUG=hush\nKEY=mine\nMODE=dev', 'NEW=1')), [])
  for (const local of ['DEBUG=1', 'DEBUG=hush\nNEW=1', ''])
    assert.deepEqual(await listQuestions(team, withFiles(local)), ['local-variables'])
  assert.deepEqual(await listQuestions(team, toDeployment(team, { services, files: { 'tracked.env': '' } })), [
    'empty-variables',
  ])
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

test("a project's only env file gets new variables, but not those of another service", async () => {
  const team = await Team.start()
  await team.setVariables('admin', { SMTP: 's', ROOT: 'r' })
  await deploy(team, { services: { web: { env_file: '.env.production' }, db: { environment: ['ROOT'] } } })
  assert.deepEqual([envOf(team, 'web'), envOf(team, 'db')], [['SMTP=s'], ['ROOT=r']])
  for (const image of ['app:1', 'app:2'])
    await deploy(team, { services: { web: { image, env_file: '.env.production' } } })
  assert.deepEqual(envOf(team, 'web'), ['SMTP=s'])
  assert.match((await team.scene.plan(APPLY)).Warnings.join(), /shop_db keeps its values/)
})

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
  await team.scene.deploy(
    ReleaseRequest.create({ stack: 'shop', target: { $case: 'rollback', value: { number: 1, oldVariables: true } } }),
  )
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

test('a forgotten variable asks only if it had a value', async () => {
  const team = await Team.start()
  const services = { web: { environment: { A: '${KEY}', B: '${NEVER}', C: '${LEVEL:-info}' } } }
  await deploy(team, { services, shell: { KEY: 'k', LEVEL: 'debug' } })
  assert.deepEqual(await listQuestions(team, toDeployment(team, { services, shell: { KEY: 'other' } })), [])
  for (const shell of [{}, { KEY: '' }])
    assert.deepEqual(await listQuestions(team, toDeployment(team, { services, shell })), ['empty-variables'])
  await team.setVariables('admin', { KEY: '' })
  assert.deepEqual(await listQuestions(team, toDeployment(team, { services })), [])
})

test('applying keeps changes by hand, and names a variable that needs a deployment', async () => {
  const team = await Team.start()
  await team.setVariables('admin', { KEY: 'old', DEBUG: '1' })
  await deploy(team, {
    services: { web: { env_file: ['web.env', { path: '${NAME:+web}.env', required: false }], hostname: 'a$DEBUG' } },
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
  await assert.rejects(team.scene.begin(mistaken), /route for api.test\nshop_web is not in the file/)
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
