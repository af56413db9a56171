/** Runs the commands of docs/guides/updates.md, and checks what the page says about them. */
import assert from 'node:assert/strict'
import { dirname, join } from 'node:path'
import { after, before, test } from 'node:test'
import type { Service, Task } from '../../src/shared/api-types/swarm.ts'
import {
  DOCKER,
  eventually,
  PRODUCT,
  ROOT,
  runCommand,
  TestCluster,
  type CommandResult,
  type TestHost,
} from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { settledTasks } from '../kit/service-tasks.ts'

const PAGE = commandsOf(join(ROOT, 'docs/guides/updates.md'))

let cluster: TestCluster
let m1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2upg', prefix: '198.18.144', hosts: ['m1'] })
  m1 = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage('shop:1')
  await cluster.importDemoImage('shop:2')
  await sh('docker service create --detach --name shop --replicas 2 --update-monitor 2s --rollback-monitor 1s shop:1')
  await settledTasks(m1, 'shop', 2)
})
after(() => cluster[Symbol.asyncDispose]())

function run(line = ''): Promise<CommandResult> {
  const PATH = `${PRODUCT}/bin:${dirname(DOCKER)}:${process.env['PATH'] ?? ''}`
  return runCommand('sh', ['-ec', line], { env: { PATH, DOCKER_HOST: `unix://${m1.socket}` } })
}

async function sh(line = ''): Promise<string> {
  const { status, stdout, stderr } = await run(line)
  assert.equal(status, 0, `${line}: ${stderr}`)
  return stdout + stderr
}

const command = (heading: string, index = 0): string => PAGE.get(heading)![index]!
const runningIds = async (): Promise<readonly string[]> => (await settledTasks(m1, 'shop', 2)).map(({ ID }) => ID)
const images = async (): Promise<readonly (string | undefined)[]> =>
  ((await settledTasks(m1, 'shop', 2)) as unknown as readonly Task[]).map(
    ({ Spec }) => Spec.ContainerSpec?.Image?.split('@')[0],
  )
const reaches = (state: string): Promise<boolean> =>
  eventually(state, async () => ((await m1.api('GET', '/services/shop')).body as Service).UpdateStatus?.State === state)

test('an update replaces all tasks before the command ends', async () => {
  await sh(command('Update a service, and roll it back'))
  assert.match(
    await sh('docker service ps --filter desired-state=running shop'),
    /^ID.*\n(.* shop:2 .* Running .*\n){2}$/,
  )
})

test('an update can be watched', async () => {
  assert.match(await sh(command('Watch an update')), /shop:2@.* Running .*\n.* shop:1@.* Shutdown/)
  const [task] = await settledTasks(m1, 'shop', 2)
  await sh(`docker exec ${task!.Status.ContainerStatus!.ContainerID} wget -qO- http://127.0.0.1/`)
  assert.match(await sh(command('Watch an update', 1).replace('--follow', '')), /^shop\.\d\..*url:/m)
})

test('a second rollback undoes the first', async () => {
  await sh(command('Roll back'))
  assert.deepEqual(await images(), ['shop:1', 'shop:1'])
  await sh(command('Roll back'))
  assert.deepEqual(await images(), ['shop:2', 'shop:2'])
})

test('a failed update pauses, the other task keeps running, and the next update continues', async () => {
  const old = await runningIds()
  await sh('docker service update --detach --entrypoint /missing shop')
  await reaches('paused')
  const kept = await sh('docker service ps --quiet --no-trunc --filter desired-state=running shop')
  assert.equal(old.filter((id) => kept.includes(id)).length, 1)
  await sh('docker service update --entrypoint "" shop')
  await settledTasks(m1, 'shop', 2)
})

test('a failed update is rolled back automatically; essaim then exits with status 1, and docker with 0', async () => {
  await sh(command('Roll back automatically').replace('30s', '3s'))
  for (const [client, status] of [
    ['essaim', 1],
    ['docker', 0],
  ] as const) {
    assert.equal((await run(`${client} service update --entrypoint /missing shop`)).status, status, client)
    await reaches('rollback_completed')
    await settledTasks(m1, 'shop', 2)
  }
})

test('with start-first, the old tasks keep running if the new one fails, and are listed below it', async () => {
  await sh(`${command('Update without losing requests')} --health-interval 1s`)
  const old = await runningIds()
  await sh('docker service update --entrypoint /missing shop')
  await reaches('rollback_completed')
  assert.deepEqual(await runningIds(), old)
  for (const client of ['essaim', 'docker'])
    assert.match(
      await sh(`${client} service ps shop`),
      / shop\.\d .* Shutdown .*\n(.*\\_.*\n)*.* \\_ shop\.\d .* Running/,
    )
})
