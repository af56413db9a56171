import 'reflect-metadata'
import assert from 'node:assert/strict'
import { before, describe, test } from 'node:test'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { createRequest, createRoot, rootSigner } from '../../../../src/manager/ca/authority.ts'
import { checkTicket, ticketIssuer } from '../../../../src/manager/ca/tickets.ts'
import { RotatingCredentials, type NodeCredentials } from '../../../../src/shared/peer/credentials.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const DIGEST = `sha256:${'a'.repeat(64)}`
const HOUR_MS = 3_600_000

async function credentialsOf(
  role: 'worker' | 'manager',
  root: Awaited<ReturnType<typeof createRoot>>,
  nowMs: number,
): Promise<NodeCredentials> {
  const signer = await rootSigner({ random: systemRandom, nowMs: () => nowMs }, root)
  const { csrPem, privateKeyPem } = await createRequest()
  return {
    ca: root.certificatePem,
    certificate: await signer.sign(csrPem, { nodeId: 'n1', role, clusterId: 'c1' }, 90 * 24 * HOUR_MS),
    privateKey: privateKeyPem,
  }
}

describe('tickets for images', () => {
  const clock = new ManualClock()
  let manager: NodeCredentials
  let worker: NodeCredentials
  let stranger: NodeCredentials
  before(async () => {
    const root = await createRoot({ random: systemRandom }, clock.wallMs())
    manager = await credentialsOf('manager', root, clock.wallMs())
    worker = await credentialsOf('worker', root, clock.wallMs())
    stranger = await credentialsOf(
      'manager',
      await createRoot({ random: systemRandom }, clock.wallMs()),
      clock.wallMs(),
    )
  })
  const ticketOf = (credentials: NodeCredentials): string =>
    ticketIssuer({ credentials: new RotatingCredentials(credentials), clock })('n2', DIGEST)
  const check = (ticket: string, more: Partial<Parameters<typeof checkTicket>[1]> = {}): string =>
    checkTicket(ticket, { rootPem: manager.ca, nodeId: 'n2', nowMs: clock.wallMs(), isManager: () => true, ...more })

  test('tickets for images grant access to one image', () => assert.equal(check(ticketOf(manager)), DIGEST))
  test('tickets for images are valid for one node', () =>
    assert.throws(() => check(ticketOf(manager), { nodeId: 'n3' }), { code: 'bad-ticket' }))
  test('tickets for images are valid for a day', () => {
    assert.equal(check(ticketOf(manager), { nowMs: clock.wallMs() + 23 * HOUR_MS }), DIGEST)
    assert.throws(() => check(ticketOf(manager), { nowMs: clock.wallMs() + 25 * HOUR_MS }), { code: 'ticket-expired' })
  })
  test('tickets for images are valid only while their issuer is a manager', () => {
    assert.equal(check(ticketOf(manager), { isManager: (nodeId) => nodeId === 'n1' }), DIGEST)
    assert.throws(() => check(ticketOf(manager), { isManager: () => false }), { code: 'unknown-issuer' })
  })
  test('tickets for images cannot be issued by a worker', () =>
    assert.throws(() => check(ticketOf(worker)), { code: 'bad-ticket' }))
  test('tickets for images cannot be issued by a manager of another cluster', () =>
    assert.throws(() => check(ticketOf(stranger)), { code: 'bad-ticket' }))
  test('claims that were changed are noticed', () => {
    const [, signature, certificate] = ticketOf(manager).split('.')
    const forged = Buffer.from(JSON.stringify({ digest: 'sha256:other', nodeId: 'n2', expiresAtMs: 9e15 })).toString(
      'base64url',
    )
    assert.throws(() => check(`${forged}.${signature ?? ''}.${certificate ?? ''}`), { code: 'bad-ticket' })
  })
  for (const junk of ['', '.', 'a.b.c', '..', 'x'.repeat(5_000)]) {
    test(`junk is refused: ${junk.slice(0, 8)}`, () => assert.throws(() => check(junk), { code: 'bad-ticket' }))
  }
})
