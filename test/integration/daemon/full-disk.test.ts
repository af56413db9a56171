/** A service whose log fills the disk of its node, which is a manager as well. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { appendFileSync, mkdirSync, rmSync, statfsSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'

const DISK_MB = 256
const TIMEOUT_MS = 120_000

const machine = new Machine('full')
const daemon = machine.daemon()
const dataRoot = join(daemon.directory, 'data')
before(async () => {
  mkdirSync(dataRoot, { recursive: true })
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${DISK_MB}m`, 'disk', dataRoot])
  await daemon.start()
  await daemon.importBox(['yes', 'sleep'])
})
after(() => machine.remove())

function freeBytes(): number {
  const { bavail, bsize } = statfsSync(dataRoot)
  return bavail * bsize
}

async function makeService(name: string, ...command: readonly string[]): Promise<void> {
  const { status, text } = await daemon.call('POST', '/services/create', {
    Name: name,
    TaskTemplate: {
      ContainerSpec: { Image: 'box:1', Command: command, StopGracePeriod: 1e6 },
      LogDriver: { Name: 'json-file', Options: { 'max-size': '-1' } },
    },
  })
  assert.equal(status, 201, text)
}

const containers = async (): Promise<number> => (await daemon.call('GET', '/containers/json')).json<unknown[]>().length

const warnings = async (): Promise<string> =>
  String((await daemon.call('GET', '/info')).json<{ Warnings: readonly string[] | null }>().Warnings)

test('a node with a full disk reports it and gets no tasks, until the service that has filled it is removed', async () => {
  const { status, text } = await daemon.call('POST', '/swarm/init', {
    ListenAddr: '127.0.0.1:2377',
    AdvertiseAddr: '127.0.0.1',
  })
  assert.equal(status, 200, text)
  await makeService('loud', 'yes', 'a line that is printed for ever')
  await eventually('running task', async () => (await containers()) === 1, TIMEOUT_MS)
  // Fill most of the disk in one step, because the service would need a long time.
  const ballast = join(dataRoot, 'ballast')
  assert.throws(() => {
    for (;;) appendFileSync(ballast, Buffer.alloc(2 ** 20))
  }, /ENOSPC/)
  await eventually('full disk', async () => freeBytes() === 0, TIMEOUT_MS)

  await eventually('warning', async () => (await warnings()).includes('is nearly full'), TIMEOUT_MS)
  await makeService('late', 'sleep', '1000')
  const tasks = async (): Promise<string> => (await daemon.call('GET', '/tasks')).text
  await eventually('reason', async () => (await tasks()).includes('disk nearly full on 1 node'), TIMEOUT_MS)

  // An operator would probably restart the daemon now.
  await daemon.end('SIGKILL')
  await daemon.start()
  await eventually('removal', async () => (await daemon.call('DELETE', '/services/loud')).status === 200, TIMEOUT_MS)
  await eventually('no container', async () => (await containers()) === 0, TIMEOUT_MS)
  await eventually('room', async () => freeBytes() > 0, TIMEOUT_MS)
  rmSync(ballast)
  await eventually('task of the other service', async () => (await containers()) === 1, TIMEOUT_MS)
  assert.doesNotMatch(await warnings(), /nearly full/)
})
