/**
 * An image that one node has goes to six others. The test counts the bytes that leave each machine.
 *
 * On a machine so busy that a TLS handshake takes 5 s, the nodes give up on each other. The failure then lists why.
 */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, PRODUCT, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'
import { countCopies, RandomProject } from '../kit/image-spread.ts'

const WORKERS = ['w1', 'w2', 'w3', 'w4', 'w5', 'w6']
const TIMEOUT_MS = 240_000

const project = new RandomProject(8e6)
let cluster: TestCluster
let manager: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'lgspread', prefix: '198.18.171', hosts: ['m1', ...WORKERS] })
  manager = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  project[Symbol.dispose]()
})

/** Returns how many times each machine has sent the image when the service runs on all of them. */
function deployEverywhere(service: string, deploy: () => Promise<unknown>): Promise<readonly number[]> {
  const replicas = () => manager.docker('service', 'ls', '-f', `name=${service}`, '--format={{.Replicas}}')
  return countCopies(cluster, project.bytes, async () => {
    await deploy()
    await eventually(`${service} to run on all nodes`, async () => (await replicas()) === '7/7', TIMEOUT_MS)
  })
}

function assertSpread(copies: readonly number[]): void {
  const failures = cluster.hosts.flatMap((host) => host.log().match(/.*not been passed on.*/g) ?? [])
  assert.ok(Math.max(...copies) <= 2.5, `the nodes sent the image ${copies.join(', ')} times\n${failures.join('\n')}`)
  assert.ok(copies.reduce((sum, each) => sum + each) >= WORKERS.length, `not all bytes were counted: ${copies.join()}`)
}

test('the tasks of a new service fetch their image: no node sends it more than 2.5 times', async (t) => {
  project.write()
  await manager.docker('build', '--quiet', '--tag', 'large:1', project.directory)
  const copies = await deployEverywhere('web', () =>
    manager.docker(
      'service',
      'create',
      '--detach',
      '--name=web',
      '--mode=global',
      '-p=8080:80',
      '--no-healthcheck',
      'large:1',
    ),
  )
  t.diagnostic(copies.join(', '))
  assertSpread(copies)
})

test('a release builds an image and delivers it: no node sends it more than 2.5 times', async (t) => {
  project.write()
  const file = join(project.directory, 'compose.yaml')
  writeFileSync(file, 'services:\n  app: { build: ., deploy: { mode: global }, healthcheck: { disable: true } }\n')
  const copies = await deployEverywhere('shop_app', async () => {
    const command = ['-H', `unix://${manager.socket}`, 'stack', 'deploy', '--detach', '-c', file, 'shop']
    const { status, stderr } = await runCommand(join(PRODUCT, 'bin/essaim'), command, { timeoutMs: TIMEOUT_MS })
    assert.equal(status, 0, stderr)
  })
  t.diagnostic(copies.join(', '))
  assertSpread(copies)
})
