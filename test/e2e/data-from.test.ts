/** A release with `DataFrom` fills a new stack's volumes while the other stack keeps writing. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { isInProgress, type Release } from '../../src/shared/api-types/releases.ts'
import { inTask } from '../kit/backup-cluster.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { findToken } from '../kit/consent.ts'
import { TestUsers } from '../kit/users.ts'

/** Writes each number to one volume and then to the other, in place. */
const COUNTER = 'n=100000000; while :; do n=$((n+1)); echo $n 1<>/a/count; echo $n 1<>/b/count; usleep 2000; done'
const STAGING = `
services:
  db:
    image: app:1
    entrypoint: [sleep, '1000']
    healthcheck: { disable: true }
    volumes: ['a:/a', 'b:/b']
    deploy: { placement: { constraints: [node.hostname==w1] } }
volumes: { a: {}, b: {} }
`
let cluster: TestCluster
let users: TestUsers
let m1: TestHost
let w1: TestHost

function toStack(stack: string, script: string, { DataFrom = '', second = `${stack}_b` } = {}) {
  const Labels = { 'com.docker.stack.namespace': stack }
  const toMount = (Source: string, Target: string) => ({ Type: 'volume', Source, Target, VolumeOptions: { Labels } })
  const Mounts = [toMount(`${stack}_a`, '/a'), toMount(second, '/b')]
  const ContainerSpec = { Image: 'app:1', Command: ['sh', '-c', script], Mounts, Healthcheck: { Test: ['NONE'] } }
  const Name = `${stack}_default`
  const Networks = [{ Name, External: false, Request: { Driver: 'overlay', Labels } }]
  const TaskTemplate = {
    ContainerSpec,
    Networks: [{ Target: Name }],
    Placement: { Constraints: ['node.hostname==m1'] },
  }
  const Spec = { Name: `${stack}_db`, Labels, TaskTemplate, UpdateConfig: { Parallelism: 1, Monitor: 1e9 } }
  return { Services: [{ Spec }], Networks, Secrets: [], Configs: [], Sources: [], DataFrom }
}

async function release(user: string, stack: string, body: object): Promise<Release> {
  const client = users.client(user)
  const { Number } = (await client.ok(`POST /stacks/${stack}/releases`, body)).json as Release
  return await eventually('the release to end', async () => {
    const found = (await client.ok(`GET /stacks/${stack}/releases/${Number}`)).json as Release
    return !isInProgress(found) && found
  })
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2dfrom', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('app:1')])
  await m1.docker('save', '--output', join(users.directory, 'app.tar'), 'app:1')
  await users.run('local', 'essaim api enable')
  await users.add('boss', '--role admin')
  await users.add('ci', '--role deployer --stack staging', '--image app')
  await users.run('ci', 'docker load --input app.tar')
  assert.equal((await release('boss', 'shop', toStack('shop', COUNTER))).State, 'complete')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

const refuses = (user: string, body: object, reason: RegExp): Promise<void> =>
  assert.rejects(users.client(user).ok('POST /stacks/staging/releases', body), reason)

test('a copy is refused without the right to the data, from a stack without data, and onto the original', async () => {
  const from = (DataFrom: string, more = {}) => toStack('staging', 'true', { DataFrom, ...more })
  await refuses('ci', from('shop'), /read the data of shop/)
  await refuses('boss', from('shpo'), /cannot copy the data of shpo: it has no volume/)
  await users.run('local', 'essaim stack grant staging --volume shop_b')
  await refuses('boss', from('shop', { second: 'shop_b' }), /staging would write to the volume shop_b itself/)
  await users.run('local', 'essaim stack revoke staging --volume shop_b; essaim user update --stack-add shop ci')
})

test('a failed first release keeps its copies, and a retry replaces them only after a question', async () => {
  const fail = (script: string, DataFrom = '') =>
    release('boss', 'trial', toStack('trial', `${script}; exit 3`, { DataFrom }))
  const { State, Steps } = await fail('touch /a/first', 'shop')
  assert.deepEqual([State, Steps.find(({ Kind }) => Kind === 'copy')?.State], ['failed', 'done'])

  assert.equal((await fail('[ ! -e /a/first ] || touch /a/second')).State, 'failed')
  const files = await m1.docker('run', '--rm', '--volume', 'trial_a:/a', '--entrypoint', 'ls', 'app:1', '/a')
  assert.equal(files, 'count\nfirst\nsecond')

  users.write('trial.yaml', STAGING)
  const retry = (flags: string) =>
    users.run('boss', `essaim stack deploy -c trial.yaml --data-from shop ${flags} trial 2>&1`)
  const refusal = await retry('').then((output) => assert.fail(output), String)
  assert.match(refusal, /trial_a, trial_b would be replaced/)
  await retry(`--confirm ${findToken(refusal)}`)
  assert.equal(await inTask(w1, 'trial_db', 'ls /a'), 'count')
})

test('a new stack starts on both volumes as they were at one moment, also on another node', async () => {
  const container = await m1.docker('ps', '--quiet', '--filter', 'name=shop_db')
  writeFileSync(join(users.directory, 'compose.yaml'), STAGING)
  const deploy = 'essaim stack deploy --data-from shop staging 2>&1'
  assert.match(await users.run('ci', deploy), /staging_a.*a copy of shop_a/)
  const [a = 0, b = 0] = (await inTask(w1, 'staging_db', 'cat /a/count /b/count')).split('\n').map(Number)
  assert.ok(b > 1e8 && (a === b || a === b + 1), `${a} and ${b}`)
  assert.ok(Number(await m1.docker('exec', container, 'cat', '/b/count')) > a, 'the original has run on')
})

test('an existing stack gets fresh data after a question, and keeps its earlier data', async () => {
  const earlier = Number(await inTask(w1, 'staging_db', 'touch /a/own; cat /a/count'))
  const deploy = (flags: string) => users.run('ci', `essaim stack deploy --data-from shop ${flags} staging 2>&1`)
  // The id of a risk is no token.
  const refusal = await deploy('--confirm replace-data:staging').then((output) => assert.fail(output), String)
  assert.match(refusal, /staging_a, staging_b would be replaced[^]*is not valid[^]*shop staging --confirm \w+/)
  assert.match(await deploy(`--confirm ${findToken(refusal)}`), /Start staging_db: done/)
  const read = (script: string) => w1.docker('exec', 'staging_db', 'sh', '-c', script)
  assert.equal(await read('ls /a'), 'count')
  assert.ok(Number(await read('cat /a/count')) > earlier)
  const history = () => users.run('ci', 'essaim volume history staging_a')
  await eventually('the earlier data', async () => (await history()).includes('before-restore'))
})
