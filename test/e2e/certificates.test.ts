/**
 * Expiry of certificates: every port refuses expired ones, nodes renew them in time, and nodes that were off for too
 * long can recover.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { systemRandom } from '../../src/shared/base/ids.ts'
import { createRequest, createRoot, type RootMaterial } from '../../src/manager/ca/authority.ts'
import { identityOfPem, lifeOf } from '../../src/manager/ca/index.ts'
import { eventually, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import type { HostileRequest } from '../kit/hostile.ts'
import { logLines, managerLogFile, managerState, type LogLine } from '../kit/manager-state.ts'
import { certificateOf, issueFor, redate } from '../kit/node-certificates.ts'
import { portOfBlobs } from '../kit/node-ports.ts'
import { settledTasks } from '../kit/service-tasks.ts'

const IMAGE = 'certificates:1'
const HOUR_MS = 3_600_000
const DAY_MS = 24 * HOUR_MS
/** Long enough that no node is declared down while other tests load the machine. */
const HEARTBEAT_NS = 5e9
const CONTROL_PORT = 2377
const RAFT_PORT = 7946
/** Number of connections with the same bad certificate, and the most log lines that they may cause. */
const ATTEMPTS = 5
const MAX_WARNINGS = 3

let cluster: TestCluster
let m1: TestHost
let m2: TestHost
let w1: TestHost
let root: RootMaterial

before(async () => {
  cluster = await TestCluster.start({ name: 'e2ecert', hosts: ['m1', 'm2', 'w1'], prefix: '198.18.72' })
  ;[m1, m2, w1] = cluster.hosts as [TestHost, TestHost, TestHost]
  // The test keeps the root's key, so that it can issue certificates with any period of validity.
  root = await createRoot({ random: systemRandom }, Date.now() - 30 * DAY_MS)
  const CAConfig = { SigningCACert: root.certificatePem, SigningCAKey: root.keyPem }
  const { status } = await m1.api('POST', '/swarm/init', {
    ListenAddr: '0.0.0.0:2377',
    AdvertiseAddr: m1.address,
    Spec: { CAConfig, Dispatcher: { HeartbeatPeriod: HEARTBEAT_NS } },
  })
  assert.equal(status, 200)
  await cluster.join(m2, m1, await m1.docker('swarm', 'join-token', '-q', 'manager'))
  await cluster.join(w1, m1, await m1.docker('swarm', 'join-token', '-q', 'worker'))
  await cluster.importDemoImage(IMAGE)
  await m1.docker('service', 'create', '--detach', '--name', 'web', '--mode', 'global', IMAGE)
  await settledTasks(m1, 'web', 3)
})
after(async () => cluster[Symbol.asyncDispose]())

test('every port refuses expired and not yet valid certificates with a short reason', async () => {
  const tasks = await settledTasks(m1, 'web', 3)
  const { raftTerm } = await managerState(m1)
  const now = Date.now()
  const bad = [
    { life: { fromMs: now - 2 * DAY_MS, toMs: now - HOUR_MS }, says: 'the certificate has expired' },
    {
      life: { fromMs: now + HOUR_MS, toMs: now + DAY_MS },
      says: 'the certificate is not valid yet: compare the clocks of the machines',
    },
  ]
  const blobPort = await portOfBlobs(m1)
  for (const { life, says } of bad) {
    const { certificate, privateKey: key } = await issueFor(root, identityOfPem(certificateOf(m2)), life)
    for (const port of [CONTROL_PORT, RAFT_PORT, blobPort]) {
      const before = refusals(m1).length
      const request: HostileRequest = {
        transport: 'tls',
        host: m1.address,
        port,
        certificate,
        key,
        payload: '',
        times: ATTEMPTS,
        ...(port === CONTROL_PORT ? { alpn: 'h2', timeoutMs: 300 } : {}),
      }
      const output = await cluster.network.runOutside([
        process.execPath,
        join(ROOT, 'test/kit/hostile.ts'),
        JSON.stringify(request),
      ])
      // The control port accepts the connection, because two calls need no certificate. It refuses each call instead.
      if (port !== CONTROL_PORT)
        for (const response of output.trim().split('\n')) assert.match(response, /^"closed/, `port ${port}`)
      const news = refusals(m1).slice(before)
      assert.ok(news.length <= MAX_WARNINGS, `port ${port}: ${JSON.stringify(news)}`)
      // The other two ports limit log lines by address, whatever the reason.
      const isFirst = port === CONTROL_PORT || says === bad[0]?.says
      if (isFirst)
        assert.ok(
          news.some((line) => JSON.stringify(line).includes(says) && line.address !== ''),
          `port ${port}: ${JSON.stringify(news)}`,
        )
    }
  }
  assert.equal((await managerState(m1)).raftTerm, raftTerm)
  assert.deepEqual(
    (await settledTasks(m1, 'web', 3)).map(({ ID }) => ID),
    tasks.map(({ ID }) => ID),
  )
})

test('a certificate is renewed after 80% of its validity, with the current expiry setting and no side effects', async () => {
  const tasks = await settledTasks(m1, 'web', 3)
  await m1.docker('swarm', 'update', '--cert-expiry', '1h')
  await w1.killDaemon('SIGTERM')
  await redate(root, w1, { fromMs: Date.now() - 9 * DAY_MS, toMs: Date.now() + DAY_MS })
  const sessions = logLines(w1).filter(({ msg }) => msg === 'session with a manager opened').length
  await w1.startDaemon()
  const { toMs } = await eventually('the next certificate', async () => {
    const life = lifeOf(certificateOf(w1))
    return life.toMs < Date.now() + 2 * HOUR_MS && life
  })
  assert.ok(toMs > Date.now())
  await eventually('the node to be ready', async () => (await statusOf('w1')) === 'Ready')
  assert.equal(
    logLines(w1).filter(({ msg }) => msg === 'session with a manager opened').length,
    sessions + 1,
    'the session outlives the certificate',
  )
  assert.deepEqual(
    (await settledTasks(m1, 'web', 3)).map(({ ID }) => ID),
    tasks.map(({ ID }) => ID),
  )
})

test('a worker reports that its certificate expired while it was off, and keeps its id when it joins again', async () => {
  const readState = () => w1.docker('info', '--format', '{{.Swarm.LocalNodeState}} {{.Swarm.NodeID}}')
  const before = await readState()
  await w1.killDaemon('SIGTERM')
  await redate(root, w1, { fromMs: Date.now() - 9 * DAY_MS, toMs: Date.now() - DAY_MS })
  await w1.startDaemon()
  const [state, error = ''] = (
    await w1.docker('info', '--format', '{{.Swarm.LocalNodeState}}\n{{.Swarm.Error}}')
  ).split('\n')
  assert.equal(state, 'error')
  assert.match(error, /^the certificate of this node expired at .* "essaim swarm join-token worker"/)
  await assert.rejects(w1.docker('swarm', 'join', `${m1.address}:2377`), /valid join token is necessary/)
  await cluster.join(w1, m1, await m1.docker('swarm', 'join-token', '-q', 'worker'))
  assert.equal(await readState(), before)
  await eventually(
    'the node to be ready',
    async () => (await m1.docker('node', 'inspect', '--format', '{{.Status.State}}', 'w1')) === 'ready',
  )
  await settledTasks(m1, 'web', 3)
})

test("a join token and another key do not give a machine a node's id", async () => {
  const nodeId = await w1.docker('info', '--format', '{{.Swarm.NodeID}}')
  const token = await m1.docker('swarm', 'join-token', '-q', 'worker')
  const script = `import { requestFirstCertificate } from '${ROOT}/src/manager/ca/index.ts'
    const attempt = ${JSON.stringify({ addresses: [`${m1.address}:2377`], token, availability: 0, nowMs: Date.now(), returning: { nodeId, privateKey: (await createRequest()).privateKeyPem } })}
    await requestFirstCertificate(attempt)`
  await assert.rejects(
    w1.host.run([process.execPath, '--input-type=module', '--eval', script]),
    /does not have the newest key/,
  )
})

test('managers that were all off until their certificates had expired come back by themselves', async () => {
  const managers = [m1, m2]
  for (const host of managers) await host.killDaemon('SIGTERM')
  for (const host of managers) await redate(root, host, { fromMs: Date.now() - 9 * DAY_MS, toMs: Date.now() - DAY_MS })
  await Promise.all(managers.map((host) => host.startDaemon()))
  await eventually(
    'the swarm to take a write',
    async () => (await m2.tryDocker('node', 'update', '--label-add', 'back=yes', 'm1')).status === 0,
    90_000,
  )
  for (const host of managers) assert.ok(lifeOf(certificateOf(host)).toMs > Date.now())
  await settledTasks(m1, 'web', 3, 90_000)
  // The node learns of the leader only from the response to its next heartbeat.
  await eventually('the node to report no error', async () => {
    assert.equal(await m1.docker('info', '--format', '{{.Swarm.LocalNodeState}}{{.Swarm.Error}}'), 'active')
    return true
  })
})

const statusOf = (name: string): Promise<string> =>
  m1.docker('node', 'ls', '--filter', `name=${name}`, '--format', '{{.Status}}')

/** Returns the log lines of a host's essaimd and manager about refused peers. */
function refusals(host: TestHost): readonly LogLine[] {
  const lines = [...logLines(host, managerLogFile(host)), ...logLines(host)]
  return lines.filter(({ msg }) => /refused/.test(msg)).sort((a, b) => String(a.time).localeCompare(String(b.time)))
}
