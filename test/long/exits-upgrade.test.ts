/** What version 0.5.0 has finished does not run again unasked, and what it has taken for a server remains one. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import type { StackSpecs } from '../../src/shared/api-types/releases.ts'
import { FEATURE_LEVEL } from '../../src/shared/base/feature-level.ts'
import { eventually, PRODUCT, TestCluster } from '../kit/cluster.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { TestUsers } from '../kit/users.ts'

const OLD = `${buildPrevious()}/bin/essaim`
const IMPORTS = ['import', 'late', 'undone']
let cluster: TestCluster
let users: TestUsers

const run = (script: string): Promise<string> => users.run('local', `exec 2>&1 </dev/null\n${script}`)

/** Each service adds a line to its file in the volume when it starts. */
function writeProject(version: string, label = ''): void {
  const toService = (name: string, script: string) => ({
    image: 'base:1',
    command: ['sh', '-c', `trap "exit 0" TERM; echo ${name} >>/data/runs; ${script}`],
    volumes: ['data:/data'],
    deploy: { update_config: { monitor: '1ms' }, labels: { label } },
  })
  const services = {
    server: toService('server', 'httpd -f -p 80 & wait'),
    import: toService('import', 'true'),
    late: toService('late', 'until busybox test -e /data/go; do sleep 0.5; done'),
    undone: { ...toService('undone', 'true'), environment: { version } },
  }
  users.write('compose.yaml', JSON.stringify({ name: 'shop', services, volumes: { data: {} } }))
}

async function countRuns(...services: readonly string[]): Promise<readonly number[]> {
  const lines = (await run('docker run --rm -v shop_data:/data base:1 cat /data/runs')).split('\n')
  return services.map((service) => lines.filter((line) => line === service).length)
}

const untilFinished = (service: string): Promise<boolean> =>
  eventually(`the end of ${service}`, async () =>
    (await run(`${OLD} service ls --filter name=shop_${service}`)).includes('(completed)'),
  )

before(async () => {
  cluster = await TestCluster.start({ name: 'exitup', hosts: ['m1'], product: buildPrevious() })
  const m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
  users = new TestUsers(cluster, m1)
  for (const version of ['1', '2']) {
    writeProject(version)
    await run(`${OLD} compose up -d`)
    await untilFinished('undone')
  }
  // Version 0.5.0 restores the spec of a finished service without running it, if its release fails.
  writeProject('3')
  users.write(
    'broken.yaml',
    'services: { broken: { image: "base:1", command: [sh, -c, "sleep 3; false"], restart: "no" } }',
  )
  await assert.rejects(run(`${OLD} compose -f compose.yaml -f broken.yaml up -d`))
  writeProject('2')
  await untilFinished('import')
  assert.deepEqual(await countRuns(...IMPORTS), [1, 1, 3])

  await m1.killDaemon('SIGTERM')
  m1.product = PRODUCT
  await m1.startDaemon()
  await eventually('the feature level', async () => {
    const { body } = await m1.api('GET', '/stacks/shop')
    return (body as StackSpecs).FeatureLevel === FEATURE_LEVEL
  })
  await run('docker run --rm -v shop_data:/data base:1 sh -c ": >/data/go"')
  await untilFinished('late')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('a service that has listened on a port is still restarted after an exit with 0', async () => {
  await run('essaim compose exec --detach server kill 1')
  await eventually('the restart', async () => (await countRuns('server'))[0] === 2)
})

test('no command repeats a finished import without a terminal, and each says so', async () => {
  writeProject('2', 'changed')
  for (const command of ['compose up -d', 'stack deploy shop', 'compose start', 'compose restart']) {
    const output = await run(`essaim ${command}`)
    for (const service of IMPORTS) assert.match(output, RegExp(`shop_${service} is skipped`), command)
  }
  await run(`essaim compose down; essaim compose up -d; essaim stack rollback shop 1; ${OLD} stack start shop`)
  writeProject('1')
  assert.deepEqual(await countRuns(...IMPORTS), [1, 1, 3])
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
  for (const command of ['start', 'up -d'])
    assert.match(await answer('n', command), /run only once: shop_late, shop_undone\..*shop_late is skipped/s)
  assert.deepEqual(await countRuns('late', 'undone'), [1, 3])
  await answer('y', 'up -d')
  await eventually('their runs', async () => (await countRuns('late', 'undone')).join() === '2,4')
  assert.doesNotMatch(await answer('n', 'start'), /run only once/)
})
