/** Sends alerts to a real webhook and mail server on the loopback. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { Problem, ProblemList } from '../../../../proto/gen/status.ts'
import { deliver } from '../../../../src/monitoring/alerts/deliver.ts'
import { Alerts } from '../../../../src/monitoring/alerts/index.ts'
import { createTestMessage } from '../../../../src/monitoring/alerts/messages.ts'
import { parseTarget } from '../../../../src/monitoring/alerts/targets.ts'
import type { AlertCreateRequest, AlertMessage } from '../../../../src/shared/api-types/status.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { AlertReceiver } from '../../../kit/alert-receiver.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { selfSigned } from '../../../kit/pebble.ts'

const { signal } = new AbortController()
const MESSAGE = { ...createTestMessage('id', 'cluster', 0), Text: '<!channel> @everyone [a](http://evil) é' }
const send = (request: AlertCreateRequest): Promise<string> => deliver(parseTarget(request), MESSAGE, signal)

test('each kind of webhook gets its own form, in which a hostile text notifies nobody', async () => {
  using receiver = await AlertReceiver.start()
  for (const Format of ['json', 'slack', 'discord', 'ntfy', 'heartbeat'])
    assert.equal(await send({ URL: `http://me:pw@127.0.0.1:${receiver.httpPort}/`, Format }), '')
  const [json, slack, discord, ntfy, heartbeat] = receiver.received
  assert.deepEqual([JSON.parse(json!.body), json!.headers.authorization], [MESSAGE, `Basic ${btoa('me:pw')}`])
  assert.match(slack!.body, /^\{"text":"&lt;!channel&gt; /)
  assert.match(discord!.body, /\\\\\[a\\\\\].*"allowed_mentions":\{"parse":\[\]\}/)
  assert.deepEqual([ntfy!.body, heartbeat!.to], [MESSAGE.Text, 'GET /'])
})

test('a long alert fits the limits of Discord and ntfy, and ends with a mark after a whole character', async () => {
  using receiver = await AlertReceiver.start()
  for (const Format of ['discord', 'ntfy']) {
    const target = parseTarget({ URL: `http://127.0.0.1:${receiver.httpPort}/`, Format })
    assert.equal(await deliver(target, { ...MESSAGE, Text: '_🐝'.repeat(1_000) }, signal), '')
  }
  const [discord, ntfy] = receiver.received
  const { content } = JSON.parse(discord!.body) as { content: string }
  assert.equal(content, `${'\\_🐝'.repeat(496)}\\_… (shortened)`)
  assert.equal(ntfy!.body, `${'_🐝'.repeat(816)}… (shortened)`)
  assert.deepEqual([content.length, Buffer.byteLength(ntfy!.body)], [1_999, 4_095])
})

test('the error of an alert target shows neither the body of its response nor the secret parts of its URL', async () => {
  using receiver = await AlertReceiver.start()
  receiver.status = 403
  const origin = `http://127.0.0.1:${receiver.httpPort}`
  assert.equal(await send({ URL: `${origin}/sesame` }), `${origin} responds with status 403`)
  for (const request of [
    { URL: 'http://a:sesame@127.0.0.1:1/sesame' },
    { URL: 'smtp://a:sesame@127.0.0.1:1', To: ['a@b'] },
  ])
    assert.match(await send(request), /^(?!.*sesame).*connection refused/)
})

test('a mail server gets the password without TLS only if it is on this machine', async () => {
  using receiver = await AlertReceiver.start()
  const mail = (host: string) => send({ URL: `smtp://me:p%40ss@${host}:${receiver.mailPort}`, To: ['you@example.org'] })
  // This address reaches the loopback too, but does not look like it.
  assert.match(await mail('0.0.0.0'), /STARTTLS/)
  assert.equal(await mail('127.0.0.1'), '')
  assert.equal(receiver.received.length, 1)
  assert.ok(receiver.received[0]!.body.includes(`AUTH PLAIN ${btoa('\0me\0p@ss')}`))
})

test('a test mail names the recipients that the server refuses, and a real alert counts as sent to the others', async () => {
  using receiver = await AlertReceiver.start()
  receiver.spam = /typo@/
  const request = { URL: `smtp://127.0.0.1:${receiver.mailPort}`, To: ['you@example.org', 'typo@example.org'] }
  assert.match(await send(request), /refuses 1 of the 2 recipients: typo@example.org/)
  assert.equal(await deliver(parseTarget(request), { ...MESSAGE, State: 'firing' }, signal), '')
})

for (const scheme of ['smtp', 'smtps'])
  test(`a mail for an ${scheme} URL is sent over TLS, and only to a server with a trusted certificate`, async () => {
    using receiver = await AlertReceiver.start()
    const pem = selfSigned('IP:0.0.0.0')
    receiver.tls = { pem, isImplicit: scheme === 'smtps' }
    const mail = (CA = '') =>
      send({ URL: `${scheme}://me:pw@0.0.0.0:${receiver.mailPort}`, To: ['you@example.org'], CA })
    assert.match(await mail(), /^self.signed certificate; add the target again with "--ca-cert FILE"$/)
    assert.match(await mail(selfSigned('IP:0.0.0.0')), /self.signed certificate/)
    assert.equal(await mail(pem), '')
    assert.equal(receiver.received.length, 1)
    assert.match(receiver.received[0]!.body, /AUTH PLAIN[^]*Message-ID: <id.test/)
  })

test('an invalid alert target is refused with the name of the field', () => {
  const requests: readonly (readonly [string, AlertCreateRequest])[] = [
    ['URL', { URL: 'file:///etc/passwd' }],
    ['URL', { URL: 'smtp://me:100%@host', To: ['a@b'] }],
    ['Name', { URL: 'http://a', Name: '../x' }],
    ['Format', { URL: 'http://a', Format: 'email' }],
    ['To', { URL: 'smtp://a' }],
    ['To', { URL: 'smtp://a', To: ['a@b\r\nBcc: c@d'] }],
    ['CA', { URL: 'https://a', CA: 'ca.pem' }],
    ['From', { URL: 'http://a', From: 'a@b' }],
    ['Stacks', { URL: 'http://a', Stacks: ['*'] }],
    ['Stacks', { URL: 'http://a', Stacks: [''] }],
    ['Severity', { URL: 'http://a', Severity: 'none' }],
    ['Format', { URL: 'http://a', Format: 'heartbeat', Stacks: ['shop'] }],
  ]
  for (const [field, request] of requests)
    assert.throws(() => parseTarget(request), { code: 'bad-alert-target', facts: { field } })
})

/** Returns a function that starts a single manager with lasting problems, and runs rounds. */
function createManager(t: TestContext, receiver: AlertReceiver, ids = ['p']) {
  const directory = mkdtempSync(join(tmpdir(), 'alerts-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const clock = new ManualClock()
  const file = join(directory, 'ledger.json')
  const target = parseTarget({ URL: `http://127.0.0.1:${receiver.httpPort}` })
  const list = ProblemList.create({
    hasMajority: true,
    problems: ids.map((id) =>
      Problem.create({ id, message: `Service ${id} is down: No such image (on ${id})`, reason: 'No such image' }),
    ),
  })
  const peers = { managers: () => [], call: () => Promise.reject(new Error('there is one manager')) }
  const components = { clock, file, peers, logger: silentLogger, nodeId: 'm1', clusterId: 'c', delayMs: 4_000 }
  async function restartAndRun(rounds: number): Promise<string> {
    const alerts = new Alerts({ ...components, readProblems: async () => list, readReleases: () => assert.fail() })
    await alerts.copies.load()
    for (let round = 0; round < rounds; round += 1) {
      await clock.advance(1_000)
      await alerts.round([target], signal)
    }
    return alerts.findError(target)
  }
  return { file, restartAndRun }
}

test('an alert that its target has refused is sent after a restart, and only once', async (t) => {
  using receiver = await AlertReceiver.start()
  const { restartAndRun } = createManager(t, receiver)
  receiver.status = 500
  assert.match(await restartAndRun(6), /status 500/)
  receiver.status = 200
  assert.equal(await restartAndRun(1), '')
  await restartAndRun(6)
  assert.deepEqual(
    receiver.received.map(({ body }) => (JSON.parse(body) as AlertMessage).State),
    ['firing'],
  )
})

test('a corrupt file of alerts does not keep an alert from being sent', async (t) => {
  using receiver = await AlertReceiver.start()
  const { file, restartAndRun } = createManager(t, receiver)
  writeFileSync(file, '{"alerts":[{"id"')
  await restartAndRun(6)
  assert.equal(receiver.received.length, 1)
})

test('messages that a target always refuses do not hold back the other alerts', async (t) => {
  using receiver = await AlertReceiver.start()
  receiver.spam = /spam\d/
  const ids = ['spam1', 'spam2', 'spam3', 'a', 'b', 'c', 'd', 'e', 'f']
  assert.match(await createManager(t, receiver, ids).restartAndRun(12), /status 400/)
  assert.equal(receiver.received.length, 6)
})

test('problems that begin together are one message, which names their common cause first', async (t) => {
  using receiver = await AlertReceiver.start()
  await createManager(t, receiver, ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h']).restartAndRun(12)
  const [{ Text, Alerts: all } = assert.fail(), ...others] = receiver.received.map(
    ({ body }) => JSON.parse(body) as AlertMessage,
  )
  assert.deepEqual([all.length, others], [8, []])
  assert.match(
    Text,
    /^Warning: 8 problems, all with one cause: No such image\.\n(- Service \w is down.*\n){8}"essaim status"/,
  )
})
