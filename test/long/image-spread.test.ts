/**
 * An image that one node has goes to six others. The test counts the bytes that leave each machine.
 *
 * On a machine so busy that a TLS handshake takes 5 s, the nodes give up on each other. The failure then lists why.
 */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, PRODUCT, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'

const WORKERS = ['w1', 'w2', 'w3', 'w4', 'w5', 'w6']
const LAYERS = [4e6, 3e6, 1e6]
const IMAGE_BYTES = LAYERS.reduce((sum, bytes) => sum + bytes)
const TIMEOUT_MS = 240_000

const folder = mkdtempSync(join(tmpdir(), 'essaim-spread-'))
let cluster: TestCluster
let manager: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'lgspread', prefix: '198.18.171', hosts: ['m1', ...WORKERS] })
  manager = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(folder, { recursive: true })
})

/** Writes a Dockerfile with new layers that cannot be compressed. */
function writeProject(): void {
  for (const [index, bytes] of LAYERS.entries()) writeFileSync(join(folder, `part${index}`), randomBytes(bytes))
  writeFileSync(join(folder, 'Dockerfile'), `FROM base:1\n${LAYERS.map((_, at) => `COPY part${at} /\n`).join('')}`)
}

async function sentBytes({ host }: TestHost): Promise<number> {
  const [link] = JSON.parse(await host.run(['ip', '-json', '-stats', 'link', 'show', 'eth0'])) as [
    { stats64: { tx: { bytes: number } } },
  ]
  return link.stats64.tx.bytes
}

/** Returns how many times each machine has sent the image when the service runs on all of them. */
async function countCopies(service: string, deploy: () => Promise<unknown>): Promise<readonly number[]> {
  const earlier = await Promise.all(cluster.hosts.map(sentBytes))
  await deploy()
  await eventually(
    `${service} to run on all nodes`,
    async () => (await manager.docker('service', 'ls', '-f', `name=${service}`, '--format={{.Replicas}}')) === '7/7',
    TIMEOUT_MS,
  )
  const later = await Promise.all(cluster.hosts.map(sentBytes))
  return later.map((bytes, index) => Number(((bytes - earlier[index]!) / IMAGE_BYTES).toFixed(2)))
}

function assertSpread(copies: readonly number[]): void {
  const failures = cluster.hosts.flatMap((host) => host.log().match(/.*not been passed on.*/g) ?? [])
  assert.ok(Math.max(...copies) <= 2.5, `the nodes sent the image ${copies.join(', ')} times\n${failures.join('\n')}`)
  assert.ok(copies.reduce((sum, each) => sum + each) >= WORKERS.length, `not all bytes were counted: ${copies.join()}`)
}

test('the tasks of a new service fetch their image: no node sends it more than 2.5 times', async (t) => {
  writeProject()
  await manager.docker('build', '--quiet', '--tag', 'large:1', folder)
  const copies = await countCopies('web', () =>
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
  writeProject()
  const file = join(folder, 'compose.yaml')
  writeFileSync(file, 'services:\n  app: { build: ., deploy: { mode: global }, healthcheck: { disable: true } }\n')
  const copies = await countCopies('shop_app', async () => {
    const command = ['-H', `unix://${manager.socket}`, 'stack', 'deploy', '--detach', '-c', file, 'shop']
    const { status, stderr } = await runCommand(join(PRODUCT, 'bin/essaim'), command, { timeoutMs: TIMEOUT_MS })
    assert.equal(status, 0, stderr)
  })
  t.diagnostic(copies.join(', '))
  assertSpread(copies)
})
