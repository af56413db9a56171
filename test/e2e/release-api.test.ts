/** The Engine API's routes for releases on a real node, for admins, deployers, viewers and the stock client. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { isInProgress, type Release, type ReleasePlan } from '../../src/shared/api-types/releases.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

let cluster: TestCluster
let m1: TestHost
let users: TestUsers

before(async () => {
  cluster = await TestCluster.start({ name: 'e2relapi', hosts: ['m1'] })
  m1 = cluster.host('m1')
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('app:1')])
  await m1.docker('save', '--output', join(users.directory, 'app.tar'), 'app:1')
  await users.run('local', 'essaim api enable\nessaim http enable')
  await users.add('boss', '--role admin')
  await users.add('ci', '--role deployer --stack shop', '--domain shop.test --image app')
  await users.add('eye', '--role viewer --stack shop')
  await users.run('ci', 'docker load --input app.tar')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

const OF_STACK = { 'com.docker.stack.namespace': 'shop' }
const ROUTE = {
  'traefik.http.routers.web.rule': 'Host(`shop.test`)',
  'traefik.http.services.web.loadbalancer.server.port': '80',
}

function spec(name: string, script: string, more: object = {}, container: object = {}) {
  return {
    Name: `shop_${name}`,
    Labels: { ...OF_STACK, 'com.docker.stack.image': 'app:1', ...(name === 'web' && ROUTE) },
    TaskTemplate: {
      ContainerSpec: { Image: 'app:1', Command: ['sh', '-c', script], StopGracePeriod: 1e8, ...container },
      Networks: [{ Target: 'shop_default', Aliases: [name] }],
      ...(name === 'migrate' && { RestartPolicy: { Condition: 'none' } }),
    },
    ...more,
  }
}

const SERVES = 'exec httpd -f -h /www'
const RESPONDS_WITH_500 = String.raw`mkdir -p /www/cgi-bin; rm /www/index.html; printf '#!/bin/sh\necho "Status: 500 Oops"; echo' >/www/cgi-bin/index.cgi; chmod +x /www/cgi-bin/*; ${SERVES}`

function shop({ web = SERVES, migrate = 'true', password = 'hunter2', monitorNs = 1e6 } = {}) {
  const migrated = [{ Service: 'shop_migrate', Condition: 'service_completed_successfully', Required: true }]
  const UpdateConfig = { Parallelism: 1, Monitor: monitorNs }
  const Mounts = ['b', 'a'].map((name) => ({
    Type: 'volume',
    Source: `shop_${name}`,
    Target: `/${name}`,
    VolumeOptions: { Labels: OF_STACK },
  }))
  const Secrets = [{ SecretName: 'shop_key', File: { Name: 'key', UID: '0', GID: '0', Mode: 0o444 } }]
  return {
    Services: [
      { Spec: spec('web', web, { UpdateConfig }, { Env: [`PASSWORD=${password}`], Secrets }), DependsOn: migrated },
      { Spec: spec('db', 'exec sleep 1000', { UpdateConfig }, { Mounts }) },
      { Spec: spec('migrate', migrate, { Mode: { ReplicatedJob: {} } }) },
    ],
    Networks: [{ Name: 'shop_default', External: false, Request: { Driver: 'overlay', Labels: OF_STACK } }],
    Secrets: [{ Name: 'shop_key', External: false, Labels: OF_STACK, Data: btoa('sesame') }],
    Configs: [],
    Sources: [{ Name: 'compose.yaml', Text: `password: ${password}` }],
    Commit: 'abc1234',
  }
}

async function release(user: string, body: object, meanwhile?: () => Promise<unknown>): Promise<Release> {
  const { Number } = (await users.client(user).ok('POST /stacks/shop/releases', body)).json as Release
  let last: Release | undefined
  await eventually(
    'the release to end',
    async () => {
      await meanwhile?.()
      last = (await users.client(user).ok(`GET /stacks/shop/releases/${Number}`)).json as Release
      return !isInProgress(last)
    },
    90_000,
  )
  return last ?? assert.fail()
}

const planOf = async (user: string, body: object): Promise<ReleasePlan> =>
  (await users.client(user).ok('POST /stacks/shop/plan', body)).json as ReleasePlan
const runningTasks = (service: string): Promise<string> =>
  m1.docker('service', 'ps', '-q', '--filter', 'desired-state=running', service)
const visit = (): Promise<string> => cluster.curl(`http://${m1.address}/`, '--header', 'Host: shop.test')

test('a release creates what its plan has named', async () => {
  const plan = await planOf('boss', shop())
  assert.deepEqual(
    plan.Changes.map(({ Action, Kind, Name }) => `${Action} ${Kind} ${Name}`),
    [
      'create network shop_default',
      'create secret shop_key',
      'run job shop_migrate',
      'create service shop_web',
      'create service shop_db',
    ],
  )
  assert.equal(await m1.docker('service', 'ls', '-q'), '')
  const done = await release('boss', { ...shop(), PlanDigest: plan.Digest })
  assert.deepEqual(
    [done.Number, done.State, done.User, done.Commit, done.Changes],
    [1, 'complete', 'boss', 'abc1234', plan.Changes],
  )
  await eventually('the route', visit)
})

test('a deployer who deploys the same stack with its own copy of the image restarts nothing', async () => {
  const before = await Promise.all(['shop_web', 'shop_db'].map(runningTasks))
  assert.deepEqual((await planOf('ci', shop())).Changes, [])
  assert.equal((await release('ci', shop())).State, 'complete')
  assert.deepEqual((await planOf('boss', shop())).Changes, [])
  assert.deepEqual(await Promise.all(['shop_web', 'shop_db'].map(runningTasks)), before)
})

test('a migration that fails leaves the services alone, and its last lines are kept', async () => {
  const before = await runningTasks('shop_web')
  const failed = await release('ci', shop({ password: 'other', migrate: 'echo no such column; exit 3' }))
  assert.deepEqual([failed.State, failed.LastLines], ['failed', ['no such column']])
  assert.match(failed.Error ?? '', /^the job shop_migrate has failed: it exited with status 3/)
  assert.equal(await runningTasks('shop_web'), before)
  const { stdout } = await users.try('local', 'essaim status')
  assert.match(stdout, new RegExp(`release ${failed.Number} of shop by ci has failed`, 'i'))
})

test('a release whose tasks respond with server errors rolls back', async () => {
  const visits = () => Promise.allSettled([visit(), visit(), visit()])
  const failed = await release('ci', shop({ web: RESPONDS_WITH_500, monitorNs: 60e9 }), visits)
  assert.match(failed.Error ?? '', /^the new tasks of shop_web responded to \d+ of \d+ requests with a server error/)
  assert.deepEqual((await planOf('ci', shop())).Changes, [])
})

test('a viewer sees the releases without their values, and a deployer no other stack', async () => {
  const shown = await users.client('eye').ok('GET /stacks/shop/releases')
  assert.match(shown.text, /"Field":"entrypoint"/)
  assert.doesNotMatch(shown.text, /hunter2|httpd/)
  assert.equal((await users.client('eye').call('GET /stacks/shop/releases/1/content')).status, 403)
  assert.match((await users.client('ci').ok('GET /stacks/shop/releases/1/content')).text, /password: hunter2/)
  await m1.docker(
    'service',
    'create',
    '-d',
    '--name',
    'bank_db',
    '--replicas',
    '0',
    '--label',
    'com.docker.stack.namespace=bank',
    'app:1',
  )
  await eventually('the history of bank', async () => (await m1.api('GET', '/stacks/bank/releases/1')).status === 200)
  const ci = users.client('ci')
  assert.deepEqual((await ci.ok('GET /stacks/bank/releases')).json, [])
  for (const route of [
    'GET /stacks/bank/releases/1',
    'GET /stacks/bank/releases/1/content',
    'POST /stacks/bank/releases/1/cancel',
    'POST /stacks/bank/releases/1/replace',
  ])
    assert.equal((await ci.call(route)).status, 404, route)
  for (const body of [{ Services: [], Prune: true }, { RollbackTo: 1 }])
    for (const route of ['POST /stacks/bank/plan', 'POST /stacks/bank/releases'])
      assert.equal((await ci.call(route, body)).status, 403, route)
})

test('a request with a mistake is refused with the field', async () => {
  const cases = [
    [{}, /Services or RollbackTo must be given/],
    [{ Services: 'web' }, /Services/],
    [{ Services: [{}] }, /Services\[0\]\.Spec is required/],
    [{ ...shop(), ResolveImage: 'often' }, /always, changed or never/],
    [{ ...shop(), Networks: [], Services: [{ Spec: spec('x', '', { Mode: 1 }) }] }, /service shop_x: .*Mode/],
    [
      { ...shop(), Services: [{ Spec: spec('db', '', { Mode: { Global: {} } }) }] },
      /service shop_db: service mode change/,
    ],
    [{ RollbackTo: 99 }, /has no release 99; it has 1, 2/],
  ] as const
  for (const [body, message] of cases) {
    const { status, text } = await users.client('boss').call('POST /stacks/shop/releases', body)
    assert.ok(status >= 400 && status !== 500, text)
    assert.match(text, message)
  }
})

test('a stack of the stock client has a history and a rollback', async () => {
  const deploy = async (word: string): Promise<void> => {
    const service = `{ image: 'app:1', stop_grace_period: 100ms, environment: [WORD=${word}], deploy: { update_config: { monitor: 1ms } } }`
    users.write('old.yml', `version: '3.9'\nservices: { a: ${service}, b: ${service} }`)
    await users.run('boss', 'docker stack deploy -c old.yml old')
    await eventually(
      'the release to end',
      async () => {
        const [newest] = (await m1.api('GET', '/stacks/old/releases')).body as Release[]
        return newest?.State === 'complete'
      },
      60_000,
    )
  }
  await deploy('one')
  await deploy('two')
  const history = (await m1.api('GET', '/stacks/old/releases')).body as Release[]
  assert.deepEqual(
    history.map(({ Origin, User, Changes }) => `${Origin} ${User} ${Changes.length}`),
    ['services boss 2', 'services boss 2'],
  )
  assert.equal((await m1.api('POST', '/stacks/old/releases', { RollbackTo: 0 })).status, 201)
  await eventually(
    'the rollback',
    async () => ((await m1.api('GET', '/stacks/old/releases/3')).body as Release).State === 'complete',
  )
  assert.equal(
    (
      await m1.docker('service', 'inspect', '--format', '{{.Spec.TaskTemplate.ContainerSpec.Env}}', 'old_a', 'old_b')
    ).trim(),
    '[WORD=one]\n[WORD=one]',
  )
})

test('a viewer reads why a command cannot be run, but not the command', async () => {
  const broken = spec('client', '', { UpdateConfig: { FailureAction: 'pause' } }, { Command: ['mysql -pSESAME'] })
  const failed = await release('ci', { ...shop(), Services: [{ Spec: broken }] })
  assert.partialDeepStrictEqual(failed.Cause, { Facts: { task: { cause: { code: 'cannot-run-command' } } } })
  for (const command of [
    `essaim stack history shop ${failed.Number}`,
    'docker service ps --no-trunc shop_client',
    'docker events --since 10m --until 0s --filter type=task',
    'essaim history',
    'essaim status',
  ]) {
    const readAs = async (user: string) => (await users.try(user, command)).stdout.replaceAll(/\s+/g, ' ')
    await eventually(command, async () => (await readAs('ci')).includes('SESAME'))
    const shown = await readAs('eye')
    assert.match(shown, /its command cannot be run/, command)
    assert.doesNotMatch(shown, /SESAME/, command)
  }
  assert.doesNotMatch(await users.run('eye', 'docker service inspect shop_client'), /SESAME/)

  const refused = await users.try('eye', 'essaim stack rollback --format json shop')
  assert.match(refused.stdout, /^\{"Error":\{"Code":"not-granted"/)
})
