/** A worker's disk holds two images. To run a third, the worker removes what earlier services left. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { randomBytes } from 'node:crypto'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { TestCluster, eventually, type TestHost } from '../kit/cluster.ts'

const IMAGE_MB = 60
/** Each image is stored both compressed and unpacked, so three do not fit. */
const DISK_MB = 300
/** An image must be a minute old before it can be removed. */
const TIMEOUT_MS = 180_000

test('old images of services are removed to make space for a new one', async () => {
  await using cluster = await TestCluster.start({ name: 'longdisk', prefix: '198.18.67', hosts: ['m1', 'w1'] })
  const manager = cluster.host('m1')
  const worker = cluster.host('w1')
  await worker.killDaemon('SIGTERM')
  await worker.host.run(['mount', '-t', 'tmpfs', '-o', `size=${DISK_MB}m`, 'disk', worker.dataRoot])
  await worker.startDaemon()
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage('base:1', [manager])
  for (const version of [1, 2, 3]) await build(manager, `large:${version}`)

  await manager.docker(
    'service',
    'create',
    '--detach',
    '--name',
    'web',
    '--constraint',
    'node.role==worker',
    '--restart-delay',
    '1s',
    'large:1',
  )
  for (const version of [2, 3]) {
    await eventually('the task to run', () => runs(manager, version - 1), TIMEOUT_MS)
    await manager.docker('service', 'update', '--detach', '--image', `large:${version}`, 'web')
  }
  await eventually('the third image to find room', () => runs(manager, 3), TIMEOUT_MS)
  const ids = async (host: TestHost, ...names: readonly string[]): Promise<readonly string[]> =>
    (await host.docker('image', 'ls', '--quiet', '--no-trunc', ...names)).split('\n').sort()
  assert.deepEqual(await ids(worker), [...(await ids(manager, 'large:2')), ...(await ids(manager, 'large:3'))].sort())
  assert.match(
    await manager.docker('service', 'ps', '--no-trunc', '--format', '{{.Error}}', 'web'),
    /no space left on device/,
  )
})

/** Builds an image with an incompressible layer. */
async function build(host: TestHost, tag: string): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'essaim-large-'))
  try {
    writeFileSync(join(directory, 'ballast'), randomBytes(IMAGE_MB << 20))
    writeFileSync(join(directory, 'Dockerfile'), 'FROM base:1\nCOPY ballast /\n')
    await host.docker('build', '--quiet', '--tag', tag, directory)
  } finally {
    rmSync(directory, { recursive: true })
  }
}

async function runs(manager: TestHost, version: number): Promise<boolean> {
  const tasks = await manager.docker(
    'service',
    'ps',
    '--no-trunc',
    '--format',
    '{{.Image}} {{.CurrentState}} {{.Error}}',
    'web',
  )
  if (!new RegExp(`^large:${version}\\S* Running`, 'm').test(tasks)) throw new Error(tasks)
  return true
}
