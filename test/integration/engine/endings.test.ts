/** All resources of a container are released when it ends, even after errors. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { appendFileSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually } from '../../kit/cluster.ts'
import { NodeUnderTest } from './node-under-test.ts'

const DISK_MB = 64
const TIMEOUT_MS = 120_000

const node = new NodeUnderTest()
before(async () => {
  const disk = join(node.directory, 'data')
  mkdirSync(disk)
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${DISK_MB}m`, 'disk', disk])
  await node.up()
})
after(() => node.down())

const shell = (text: string): readonly string[] => ['sh', '-c', text]
/** The record does not fit into the rest of an allocated block. */
const LARGE = { Labels: { padding: 'x'.repeat(8192) } }
const published = {
  ExposedPorts: { '80/tcp': {} },
  HostConfig: { NetworkMode: 'bridge', PortBindings: { '80/tcp': [{ HostIp: '', HostPort: '8080' }] } },
}

/** Pid of the conmon that holds a container. */
function monitorOf(id: string): number {
  const found = readdirSync('/proc').find((pid) => {
    if (!/^\d+$/.test(pid)) return false
    try {
      return readFileSync(`/proc/${pid}/cmdline`, 'utf8')
        .split('\0')
        .join(' ')
        .includes(`conmon --sync --api-version 1 -c ${id}`)
    } catch {
      return false
    }
  })
  assert.ok(found, 'the container has no conmon')
  return Number(found)
}

const networkNamespaces = (): readonly string[] => readdirSync(join(node.directory, 'exec/net/netns'))

async function untilStatus(id: string, status: string): Promise<void> {
  await eventually(`${status} container`, async () => (await node.inspect(id)).State.Status === status, TIMEOUT_MS)
}

function fillDisk(): () => void {
  const ballast = join(node.directory, 'data/ballast')
  assert.throws(() => {
    for (;;) appendFileSync(ballast, Buffer.alloc(4096))
  }, /ENOSPC/)
  return () => rmSync(ballast)
}

for (const [fault, signal, exitCode] of [
  ['was killed', 'SIGKILL', 255],
  ['stands still', 'SIGSTOP', 137],
] as const) {
  test(`the end of a container whose conmon ${fault} is noticed`, async () => {
    const id = await node.create({ Cmd: ['sleep', '1000'] })
    await node.startContainer(id)
    const { Pid } = (await node.inspect(id)).State
    process.kill(monitorOf(id), signal)
    process.kill(Pid, 'SIGKILL')
    await untilStatus(id, 'exited')
    assert.equal((await node.inspect(id)).State.ExitCode, exitCode)
  })
}

test('a container ends when its conmon was killed: nobody reads its output any more', async () => {
  const id = await node.create({ Cmd: ['sleep', '1000'] })
  await node.startContainer(id)
  process.kill(monitorOf(id), 'SIGKILL')
  await untilStatus(id, 'exited')
})

test('a start that fails gives the network and the port back', async () => {
  const id = await node.create({ Cmd: ['true'], WorkingDir: '/bin/busybox', ...published })
  assert.equal((await node.call('POST', `/containers/${id}/start`)).status, 400)
  assert.deepEqual(networkNamespaces(), [])
  assert.equal((await node.run({ Cmd: ['true'], ...published })).code, 0)
})

test('a start whose network was removed fails, and the engine continues', async () => {
  const network = await node.call('POST', '/networks/create', { Name: 'gone' })
  assert.equal(network.status, 201, network.body.toString())
  const id = await node.create({ Cmd: ['true'], HostConfig: { NetworkMode: 'gone' } })
  assert.equal((await node.call('DELETE', '/networks/gone')).status, 204)
  assert.equal((await node.call('POST', `/containers/${id}/start`)).status, 404)
  assert.equal((await node.run({ Cmd: ['true'] })).code, 0)
})

test('a container whose record is deleted goes with its process and its network', async () => {
  const id = await node.create({ Cmd: ['sleep', '1000'], ...published })
  await node.startContainer(id)
  const { Pid } = (await node.inspect(id)).State
  await node.end('SIGKILL')
  rmSync(join(node.directory, 'data/containers', id, 'container.jsonl'))
  await node.start()
  assert.deepEqual(networkNamespaces(), [])
  await eventually('the process to be gone', async () => !existsSync(`/proc/${Pid}`), TIMEOUT_MS)
})

test('a container that ends while the disk is full is cleaned up, and restarted once there is space', async () => {
  const id = await node.create({
    Cmd: ['sleep', '1000'],
    ...LARGE,
    HostConfig: { NetworkMode: 'bridge', RestartPolicy: { Name: 'always', MaximumRetryCount: 0 } },
  })
  await node.startContainer(id)
  const { Pid } = (await node.inspect(id)).State
  const makeRoom = fillDisk()
  process.kill(Pid, 'SIGKILL')
  await untilStatus(id, 'restarting')
  makeRoom()
  await untilStatus(id, 'running')
  assert.notEqual((await node.inspect(id)).State.Pid, Pid)
})

test('containers can be stopped and removed while the disk is full, and stay removed', async () => {
  const ids = [
    await node.create({ Cmd: ['sleep', '1000'], ...LARGE }),
    await node.create({ Cmd: ['sleep', '1000'], ...LARGE }),
  ]
  for (const id of ids) await node.startContainer(id)
  const makeRoom = fillDisk()
  try {
    assert.equal((await node.call('POST', `/containers/${ids[0] ?? ''}/stop?t=0`)).status, 204)
    for (const id of ids) assert.equal((await node.call('DELETE', `/containers/${id}?force=1`)).status, 204)
  } finally {
    makeRoom()
  }
})

test('a health check that takes too long before its process is known runs again', async () => {
  const id = await node.create({
    Cmd: ['sleep', '1000'],
    Healthcheck: { Test: ['CMD', 'sleep', '1000'], Interval: 1e6, Timeout: 1e6, Retries: 3 },
  })
  await node.startContainer(id)
  await eventually(
    'unhealthy container',
    async () => (await node.inspect(id)).State.Health?.Status === 'unhealthy',
    TIMEOUT_MS,
  )
})

test('a manual restart does not end a task, and a task that has ended does not start again', async () => {
  const created = await node.call('POST', '/tasks', {
    request: { Image: 'busybox', Cmd: ['sleep', '1000'], HostConfig: { NetworkMode: 'none' } },
    files: [],
  })
  const { Id: id } = created.json<{ Id: string }>()
  await node.startContainer(id)
  const { Pid } = (await node.inspect(id)).State
  let isOver = false
  const end = node.wait(id).then(() => (isOver = true))
  assert.equal((await node.call('POST', `/containers/${id}/restart?t=0`)).status, 204)
  assert.notEqual((await node.inspect(id)).State.Pid, Pid)
  assert.equal(isOver, false)
  await node.call('POST', `/containers/${id}/stop?t=0`)
  await end
  assert.equal((await node.call('POST', `/containers/${id}/start`)).status, 409)
})

test('a stop right after the start reaches a program that is still loading', async () => {
  const ends = Array.from({ length: 8 }, async () => {
    const id = await node.create({ Cmd: shell('trap "exit 5" TERM; while :; do sleep 0.05; done') })
    await node.startContainer(id)
    await node.call('POST', `/containers/${id}/stop?t=60`)
    return node.wait(id)
  })
  assert.deepEqual(await Promise.all(ends), new Array(ends.length).fill(5))
})

test('a program under tini ends by its stop signal', async () => {
  const id = await node.create({ Cmd: ['sleep', '999'], HostConfig: { Init: true } })
  await node.startContainer(id)
  await eventually('the child of tini', async () => {
    const { body } = await node.call('GET', `/containers/${id}/top`)
    return body.includes('"sleep 999"')
  })
  await node.call('POST', `/containers/${id}/stop?t=60`)
  assert.equal(await node.wait(id), 143)
})

test('disconnect with force removes an endpoint whose container no longer exists', async () => {
  await node.call('POST', '/networks/create', { Name: 'stale' })
  assert.equal((await node.call('POST', '/stale-endpoint/stale')).status, 201)
  const disconnect = (Force: boolean) => node.call('POST', '/networks/stale/disconnect', { Container: 'gone', Force })
  assert.match((await disconnect(false)).body.toString(), /No such container: gone/)
  assert.equal((await disconnect(true)).status, 200)
  assert.match((await disconnect(true)).body.toString(), /endpoint gone not found/)
  assert.equal((await node.call('DELETE', '/networks/stale')).status, 204)
})
