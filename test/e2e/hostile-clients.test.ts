/**
 * Every port refuses unknown clients, forged identities and garbage. The log stays short, and the cluster keeps
 * working.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, afterEach, before, beforeEach, test } from 'node:test'
import { ROOT, TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import type { HostileRequest } from '../kit/hostile.ts'
import { logLines, managerLogFile, managerState } from '../kit/manager-state.ts'
import { portOfBlobs } from '../kit/node-ports.ts'
import { settledTasks, type ListedTask } from '../kit/service-tasks.ts'
import { FuzzSession, replayLine, roundsOf } from '../fuzz/session.ts'

const IMAGE = 'hostile:1'
const CONTROL_PORT = 2377
const RAFT_PORT = 7946
const API_PORT = 2375
const METRICS_PORT = 9323
/** Most log lines for a burst of one kind from one address. The limit is three in a burst, then one in ten minutes. */
const MAX_WARNINGS = 5
const BURST = 12
/** A short run of `npm run fuzz` with a fixed seed. */
const FUZZ_SEED = 1
const FUZZ_CASES = 20
/** Time to wait on a connection that stays open and only has its calls refused. */
const OPEN_MS = 300

let cluster: TestCluster
let manager: TestHost
let worker: TestHost
/** A member of another swarm. */
let stranger: TestHost
let blobPort: number
let healthy: {
  readonly pid: number
  readonly raftTerm: number
  readonly daemon: number
  readonly tasks: readonly ListedTask[]
}

before(async () => {
  cluster = await TestCluster.start({
    name: 'e2evil',
    prefix: '198.18.64',
    hosts: ['m1', 'w1', 'x1'],
    flags: ['--host', `tcp://127.0.0.1:${API_PORT}`, '--metrics-addr', `127.0.0.1:${METRICS_PORT}`],
  })
  manager = cluster.host('m1')
  worker = cluster.host('w1')
  stranger = cluster.host('x1')
  await manager.docker('swarm', 'init', '--advertise-addr', manager.address)
  await cluster.join(worker, manager, await manager.docker('swarm', 'join-token', '-q', 'worker'))
  await cluster.importDemoImage(IMAGE, [manager, worker])
  await manager.docker('network', 'create', '--driver', 'overlay', 'net')
  await manager.docker(
    'service',
    'create',
    '--detach',
    '--name',
    'web',
    '--mode',
    'global',
    '--network',
    'net',
    '--publish',
    '8080:80',
    IMAGE,
  )
  await settledTasks(manager, 'web', 2)
  blobPort = await portOfBlobs(manager)
})
after(async () => cluster[Symbol.asyncDispose]())

beforeEach(async () => {
  const { pid, raftTerm } = await managerState(manager)
  healthy = { pid, raftTerm, daemon: await manager.daemonPid(), tasks: await settledTasks(manager, 'web', 2) }
})
afterEach(async () => {
  const { pid, raftTerm } = await managerState(manager)
  assert.deepEqual(
    { pid, raftTerm, daemon: await manager.daemonPid() },
    { pid: healthy.pid, raftTerm: healthy.raftTerm, daemon: healthy.daemon },
  )
  assert.deepEqual(
    (await settledTasks(manager, 'web', 2)).map(({ ID }) => ID),
    healthy.tasks.map(({ ID }) => ID),
  )
  await eventually('the service to respond', () => cluster.curl(`http://${worker.address}:8080/cgi-bin/index.cgi`))
  assert.match(await manager.docker('node', 'ls', '--format', '{{.Status}}'), /^Ready\nReady$/)
})

test('malformed, foreign and rotated tokens are refused', async () => {
  const good = await manager.docker('swarm', 'join-token', '-q', 'worker')
  const [prefix = '', version = '', digest = '', secret = ''] = good.split('-')
  const attempts = [
    { token: 'nonsense', says: /invalid join token/ },
    { token: [prefix, version, digest].join('-'), says: /invalid join token/ },
    {
      token: [prefix, version, '0'.repeat(digest.length), secret].join('-'),
      says: /remote CA does not match fingerprint/,
    },
    { token: [prefix, version, digest, '0'.repeat(secret.length)].join('-'), says: /valid join token/ },
  ]
  const { length } = complaints()
  for (const { token, says } of attempts) await assertJoinRefused(token, says)
  await manager.docker('swarm', 'join-token', '--rotate', '-q', 'worker')
  await assertJoinRefused(good, /valid join token/)
  assert.ok(complaints().length - length <= attempts.length + 1)
  assert.equal(await stranger.docker('info', '--format', '{{.Swarm.LocalNodeState}}'), 'inactive')
  assert.ok(!(managerLog() + manager.log()).includes(secret), 'the log shows a token')
})

test('certificates of another swarm, on every port that takes one', async () => {
  await stranger.docker('swarm', 'init', '--advertise-addr', stranger.address)
  const own = credentialsOf(stranger)
  for (const port of [CONTROL_PORT, RAFT_PORT, blobPort]) {
    const { length } = complaints()
    const responses = await attack({
      transport: 'tls',
      host: manager.address,
      port,
      ...own,
      payload: preface(port),
      ...(port === CONTROL_PORT ? { alpn: 'h2', timeoutMs: OPEN_MS } : {}),
      times: BURST,
    })
    for (const response of responses) assert.match(response, /^(closed|open)/)
    if (port !== CONTROL_PORT) for (const response of responses) assert.match(response, /^closed/, `port ${port}`)
    const news = complaints().slice(length)
    assert.ok(news.length <= MAX_WARNINGS && news.length >= 1, `port ${port}: ${JSON.stringify(news)}`)
  }
})

test('TLS ports survive plain TCP and garbage', async () => {
  for (const port of [CONTROL_PORT, RAFT_PORT, blobPort]) {
    const { length } = complaints()
    const garbage = Buffer.from('GET / HTTP/1.1\r\nHost: x\r\n\r\n').toString('base64')
    for (const response of await attack({
      transport: 'tcp',
      host: manager.address,
      port,
      payload: garbage,
      times: BURST,
    }))
      assert.match(response, /^closed/, `port ${port}`)
    for (const response of await attack({
      transport: 'tcp',
      host: manager.address,
      port,
      payload: '',
      fillBytes: 1 << 20,
      times: 2,
    }))
      assert.match(response, /^closed/, `port ${port}`)
    assert.ok(complaints().length - length <= MAX_WARNINGS, `port ${port}`)
  }
})

test("oversized and malformed messages under a worker's certificate", async () => {
  const own = credentialsOf(worker)
  const { length } = complaints()
  // A frame that claims 4 GiB, and one with an invalid message.
  for (const payload of [Buffer.from([0xff, 0xff, 0xff, 0xff]), Buffer.from([0, 0, 0, 4, 1, 2, 3, 4])]) {
    for (const response of await attack({
      transport: 'tls',
      host: manager.address,
      port: RAFT_PORT,
      ...own,
      payload: payload.toString('base64'),
      fillBytes: 1 << 16,
    }))
      assert.match(response, /^closed/)
  }
  // HTTP/2 with a frame far over its limit.
  const frame = Buffer.concat([
    Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'),
    Buffer.from([0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 1]),
  ])
  for (const response of await attack({
    transport: 'tls',
    alpn: 'h2',
    host: manager.address,
    port: CONTROL_PORT,
    ...own,
    payload: frame.toString('base64'),
    fillBytes: 1 << 20,
  }))
    assert.match(response, /^closed/)
  // Request blobs without a ticket, with a forged ticket, and with endless headers.
  const ask = (ticket: string): string =>
    Buffer.from(
      `GET /v2/blobs/sha256:${'a'.repeat(64)} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n${ticket}\r\n`,
    ).toString('base64')
  for (const ticket of ['', 'Authorization: Bearer forged\r\n']) {
    for (const response of await attack({
      transport: 'tls',
      host: manager.address,
      port: blobPort,
      ...own,
      payload: ask(ticket),
    }))
      assert.match(response, /^closed HTTP\/1\.1 40[134]/)
  }
  for (const response of await attack({
    transport: 'tls',
    host: manager.address,
    port: blobPort,
    ...own,
    payload: Buffer.from('GET / HTTP/1.1\r\nX-Long: ').toString('base64'),
    fillBytes: 100_000,
    fillWith: 'y',
  }))
    assert.match(response, /^closed +(HTTP\/1\.1 431|\[|$)/)
  assert.ok(complaints().length - length <= MAX_WARNINGS + 3, JSON.stringify(complaints().slice(length)))
})

test('the Engine API survives invalid HTTP, invalid JSON, oversized and unknown requests', async () => {
  const places = [
    { transport: 'tcp', path: manager.socket },
    { transport: 'tcp', host: '127.0.0.1', port: API_PORT },
  ] as const
  const post = (body: string, claimed = body.length): string =>
    Buffer.from(
      `POST /v1.43/containers/create HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: ${claimed}\r\n\r\n${body}`,
    ).toString('base64')
  for (const place of places) {
    const inside = async (request: Pick<HostileRequest, 'payload' | 'fillBytes' | 'fillWith'>): Promise<string> =>
      (await attack({ ...place, ...request }, manager))[0] ?? ''
    assert.match(
      await inside({ payload: Buffer.from('\x16\x03\x01 no http\r\n\r\n').toString('base64') }),
      /^closed( HTTP\/1\.1 400|\s*\[|\s*$)/,
    )
    assert.match(await inside({ payload: post('{"Image": ') }), /HTTP\/1\.1 400[^]*message/)
    assert.match(await inside({ payload: post('[1, 2') }), /HTTP\/1\.1 400[^]*message/)
    assert.match(
      await inside({
        payload: Buffer.from('GET /v1.43/no-such-thing HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n').toString(
          'base64',
        ),
      }),
      /HTTP\/1\.1 404[^]*message/,
    )
    assert.match(
      await inside({
        payload: Buffer.from('GET /_ping HTTP/1.1\r\nHost: x\r\nX-Long: ').toString('base64'),
        fillBytes: 300_000,
        fillWith: 'y',
      }),
      /HTTP\/1\.1 431|\[EPIPE\]|\[ECONNRESET\]/,
    )
    assert.match(
      await inside({ payload: post('', 64 << 20), fillBytes: 20 << 20 }),
      /HTTP\/1\.1 4(13|00)|\[EPIPE\]|\[ECONNRESET\]/,
    )
  }
})

test('every port survives a short run of the fuzzer', async () => {
  const containerOn = (host: TestHost): Promise<string> =>
    host.docker('ps', '--quiet', '--filter', 'label=com.docker.swarm.service.name=web')
  const containers = { manager: await containerOn(manager), worker: await containerOn(worker) }
  const session = await FuzzSession.begin({
    cluster,
    manager,
    worker,
    blobPort,
    api: { port: API_PORT },
    metricsPort: METRICS_PORT,
    containers,
  })
  const rounds = roundsOf(session.ports, FUZZ_SEED)
  for (const { port, seed } of rounds.take(session.ports.length)) {
    await session.round(port, seed, FUZZ_CASES).catch((error: unknown) => {
      throw new Error(`run again: ${replayLine(port, seed, FUZZ_CASES)}`, { cause: error })
    })
  }
  assert.equal(session.cases, FUZZ_CASES * session.ports.length)
  assert.ok(session.responses > 0)
})

test("a container's DNS server survives invalid packets", async () => {
  const container = await worker.docker('ps', '--quiet', '--filter', 'label=com.docker.swarm.service.name=web')
  const pid = await worker.docker('inspect', '--format', '{{.State.Pid}}', container)
  const place = { host: '127.0.0.11', port: 53 } as const
  const into = ['nsenter', `--net=/proc/${pid}/ns/net`]
  for (const payload of [
    Buffer.alloc(0),
    Buffer.from([1]),
    Buffer.alloc(12, 0xff),
    Buffer.alloc(1_400, 0xc0),
    Buffer.from('GET / HTTP/1.1\r\n\r\n'),
  ]) {
    await attack({ transport: 'udp', ...place, payload: payload.toString('base64'), times: BURST }, undefined, into)
    const [response = ''] = await attack(
      {
        transport: 'tcp',
        ...place,
        payload: Buffer.concat([Buffer.from([0xff, 0xff]), payload]).toString('base64'),
        fillBytes: 70_000,
        timeoutMs: OPEN_MS,
      },
      undefined,
      into,
    )
    assert.match(response, /^(closed|open)/)
  }
  assert.match(await worker.docker('exec', container, 'nslookup', 'web'), /Address: 10\./)
})

async function assertJoinRefused(token: string, says: RegExp): Promise<void> {
  const result = await stranger.tryDocker(
    'swarm',
    'join',
    '--advertise-addr',
    stranger.address,
    '--token',
    token,
    `${manager.address}:${CONTROL_PORT}`,
  )
  assert.equal(result.status, 1)
  assert.match(result.stderr, says)
}

/** Runs an attack from outside the hosts, inside a host, or with another command prefix. */
async function attack(
  request: HostileRequest,
  from?: TestHost,
  prefix: readonly string[] = [],
): Promise<readonly string[]> {
  const command = [...prefix, process.execPath, join(ROOT, 'test/kit/hostile.ts'), JSON.stringify(request)]
  const output =
    prefix.length > 0
      ? await worker.host.run(command)
      : await (from === undefined ? cluster.network.runOutside(command) : from.host.run(command))
  return request.transport === 'udp'
    ? [output]
    : output
        .trim()
        .split('\n')
        .map((line) => JSON.parse(line) as string)
}

/** Returns the first bytes that the port's protocol expects. */
function preface(port: number): string {
  if (port === CONTROL_PORT)
    return Buffer.concat([
      Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'),
      Buffer.from([0, 0, 0, 4, 0, 0, 0, 0, 0]),
    ]).toString('base64')
  if (port === RAFT_PORT) return Buffer.from([0, 0, 0, 2, 8, 1]).toString('base64')
  return Buffer.from('GET / HTTP/1.1\r\nHost: x\r\n\r\n').toString('base64')
}

/** Reads a node's credentials from its disk. */
function credentialsOf(host: TestHost): { readonly certificate: string; readonly key: string } {
  const directory = join(host.dataRoot, 'swarm/certificates')
  return {
    certificate: readFileSync(join(directory, 'swarm-node.crt'), 'utf8'),
    key: readFileSync(join(directory, 'swarm-node.key'), 'utf8'),
  }
}

const managerLog = (): string => readFileSync(managerLogFile(manager), 'utf8')

/** Returns the warnings and errors in the log of the manager's host. */
function complaints(): readonly unknown[] {
  return [...logLines(manager, managerLogFile(manager)), ...logLines(manager)].filter(
    ({ level }) => level === 'warn' || level === 'error',
  )
}
