/** An import that Docker's client has deployed, and that has finished, does not run again unasked. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

const IMPORTS = ['import', 'seed']
let cluster: TestCluster
let users: TestUsers

const run = (script: string): Promise<string> => users.run('local', `exec 2>&1 </dev/null\n${script}`)

/** Each service adds a line to its file in the volume when it starts. */
function writeProject(): void {
  const toService = (name: string) => ({
    image: 'base:1',
    command: ['sh', '-c', `echo ${name} >>/data/runs`],
    volumes: ['data:/data'],
    deploy: { update_config: { monitor: '1ms' }, restart_policy: { condition: 'on-failure' } },
  })
  const services = Object.fromEntries(IMPORTS.map((name) => [name, toService(name)]))
  users.write('compose.yaml', JSON.stringify({ services, volumes: { data: {} } }))
  users.write('.env', 'COMPOSE_PROJECT_NAME=shop')
}

async function countRuns(...services: readonly string[]): Promise<readonly number[]> {
  const lines = (await run('docker run --rm -v shop_data:/data base:1 cat /data/runs')).split('\n')
  return services.map((service) => lines.filter((line) => line === service).length)
}

const untilFinished = (service: string): Promise<boolean> =>
  eventually(`the end of ${service}`, async () =>
    (await run(`docker service ps --format '{{.CurrentState}}' shop_${service}`)).startsWith('Complete'),
  )

before(async () => {
  cluster = await TestCluster.start({ name: 'lorepeat', hosts: ['m1'] })
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
  users = new TestUsers(cluster, cluster.host('m1'))
  writeProject()
  await run('docker stack deploy -c compose.yaml shop')
  for (const service of IMPORTS) await untilFinished(service)
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('no command repeats a finished import without a terminal, and only a second release is silent about it', async () => {
  for (const command of ['compose up -d', 'compose start', 'compose restart']) {
    const output = await run(`essaim ${command}`)
    for (const service of IMPORTS) assert.match(output, RegExp(`shop_${service} is skipped`), command)
  }
  assert.doesNotMatch(await run('essaim stack deploy shop'), /is skipped/)
  assert.deepEqual(await countRuns(...IMPORTS), [1, 1])
})

test('a command that names an import repeats it, and later commands do so without a question', async () => {
  await run('essaim compose up -d import')
  await eventually('the second run', async () => (await countRuns('import'))[0] === 2)
  await untilFinished('import')
  assert.doesNotMatch(await run('essaim compose start'), /shop_import is skipped/)
  await eventually('the third run', async () => (await countRuns('import'))[0] === 3)
})

test('a terminal is asked until the user agrees', async () => {
  const answer = (letter: string, command: string): Promise<string> =>
    users.run('local', `echo ${letter} | script -qec 'essaim compose ${command}' /dev/null`)
  assert.match(await answer('n', 'start'), /run only once: shop_seed\..*shop_seed is skipped/s)
  assert.match(await answer('n', 'up -d'), /run only once: shop_seed\./)
  assert.deepEqual(await countRuns('seed'), [1])
  await answer('y', 'up -d')
  await eventually('its second run', async () => (await countRuns('seed'))[0] === 2)
  assert.doesNotMatch(await answer('n', 'start'), /run only once/)
})
