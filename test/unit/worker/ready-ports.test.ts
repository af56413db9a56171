import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type AddressInfo } from 'node:net'
import { test } from 'node:test'
import { Service } from '../../../proto/gen/objects.ts'
import { listTcpListeners, type TcpListener } from '../../../src/shared/base/tcp-listeners.ts'
import { readyPortsOf } from '../../../src/manager/orchestrator/ready-ports.ts'
import { untilListening, untilSocketsOpen } from '../../../src/worker/executor/ready-ports.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

test('the kernel tells which ports listen, and which only on localhost', async () => {
  for (const [host, isLoopback] of [
    ['127.0.0.1', true],
    ['0.0.0.0', false],
  ] as const) {
    await using server = createServer().listen(0, host)
    await once(server, 'listening')
    const { port } = server.address() as AddressInfo
    const found = (await listTcpListeners(process.pid)).find((each) => each.port === port)
    assert.equal(found?.isLoopback, isLoopback)
  }
  assert.deepEqual(await listTcpListeners(2 ** 30), [])
})

for (const corrected of [[3000], []])
  test(`a task stops waiting when its ports are corrected to [${corrected.join()}]`, async () => {
    const clock = new ManualClock()
    let ports = [80]
    let isReady = false
    const listeners = async () => [{ port: 3000, isLoopback: false, inode: '' }]
    const wait = { clock, ports: () => ports, listeners, explain: () => undefined }
    void untilListening(wait, new AbortController().signal).then((result) => (isReady = result))
    for (let step = 0; step < 10; step += 1) await clock.advance(1_000)
    assert.equal(isReady, false)
    ports = corrected
    for (let step = 0; step < 2; step += 1) await clock.advance(1_000)
    assert.equal(isReady, true)
  })

test('a task waits for one of its ports, and says what it finds instead', async () => {
  const clock = new ManualClock()
  const reasons: string[] = []
  let found: readonly TcpListener[] = []
  const waited = untilListening(
    { clock, ports: () => [80, 443], listeners: async () => found, explain: (reason) => reasons.push(reason) },
    new AbortController().signal,
  )
  for (const [port, isLoopback] of [
    [3000, false],
    [80, true],
    [80, false],
  ] as const) {
    for (let step = 0; step < 100; step += 1) await clock.advance(50)
    found = [{ port, isLoopback, inode: '' }]
  }
  await clock.advance(2_000)
  assert.equal(await waited, true)
  assert.deepEqual(reasons, [
    'port 80 or 443 does not accept connections yet',
    'port 80 or 443 does not accept connections: the program listens on port 3000',
    'port 80 or 443 does not accept connections: the program listens only on localhost; let it listen on 0.0.0.0',
  ])
})

test('the port of a route counts before published ports, and only for services of a release', () => {
  const service = (labels: Record<string, string>, behavesAsInCompose = true) =>
    Service.fromPartial({
      behavesAsInCompose,
      spec: { annotations: { labels }, endpoint: { ports: [{ targetPort: 9229 }] } },
    })
  const route = { 'traefik.http.services.web.loadbalancer.server.port': '3000' }
  assert.deepEqual(readyPortsOf(service(route)), { ports: [3000] })
  assert.deepEqual(readyPortsOf(service({})), { ports: [9229] })
  assert.equal(readyPortsOf(service(route, false)), undefined)
})

test('a version with fewer sockets than its predecessor becomes ready after a delay', async () => {
  const clock = new ManualClock()
  let isReady = false
  const wait = { clock, expected: 2, count: async () => 1, explain: () => undefined }
  void untilSocketsOpen(wait, new AbortController().signal).then((result) => (isReady = result))
  for (const expected of [false, true]) {
    for (let second = 0; second < 15; second += 1) await clock.advance(1_000)
    assert.equal(isReady, expected)
  }
})
