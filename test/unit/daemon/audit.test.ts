/** What the audit log says about hostile requests. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { AuditEntry } from '../../../src/api-types/users.ts'
import type { ControlClient } from '../../../src/api/control-client.ts'
import type { ApiRequest } from '../../../src/api/server.ts'
import { systemClock } from '../../../src/base/clock.ts'
import { unavailable } from '../../../src/base/errors.ts'
import { AuditLog } from '../../../src/daemon/users/audit.ts'
import type { HistoryStore } from '../../../src/history/index.ts'

async function record(
  path: string,
  received: object,
  more: object = {},
  error?: Error,
): Promise<AuditEntry | undefined> {
  const entries: AuditEntry[] = []
  const historyStore = { add: ({ data }: { data: AuditEntry }) => entries.push(data) } as unknown as HistoryStore
  const audit = new AuditLog({
    clock: systemClock(),
    control: {} as ControlClient,
    historyStore,
    isEnabled: () => true,
  })
  const query = { text: () => undefined }
  const exchange = { method: 'POST', params: {}, query, received, signal: new AbortController().signal, ...more }
  const request = { message: { socket: {}, headers: {} }, exchange, route: { method: 'POST', path } }
  const observer = audit.observe(request as unknown as ApiRequest)
  await observer?.admitted()
  observer?.ended({ status: error ? 500 : 201, error })
  return entries[0]
}

test('the audit log names what the route has read, not a decoy in the request', async () => {
  const query = { text: (name: string) => (name === 'rollback' ? 'previous' : undefined) }
  const sent = { Name: 'decoy', name: 'shop_web', Image: 'decoy', tasktemplate: { containerspec: { image: 'evil' } } }
  const created = await record('/services/create', sent, { query })
  assert.deepEqual([created?.Object, created?.Detail], ['shop_web', 'evil'])
  assert.equal((await record('/containers/{id}/exec', { Image: 'ls', Cmd: ['sh'] }))?.Detail, 'sh')
})

test('a change whose client has left is not recorded as failed', async () => {
  const sent = { Name: 'shop_web', TaskTemplate: { ContainerSpec: { Image: 'evil' } } }
  const left = await record('/services/create', sent, { signal: AbortSignal.abort() }, new Error('cancelled'))
  assert.deepEqual([left?.Result, left?.Detail], ['unknown', 'evil'])
  assert.equal((await record('/services/create', sent, {}, new Error('invalid')))?.Result, 'failed')
})

test('only the dashboard can name the address of its client in the audit log', () => {
  const addresses: string[] = []
  const historyStore = {
    add: ({ data }: { data: AuditEntry }) => addresses.push(data.Address),
  } as unknown as HistoryStore
  const audit = new AuditLog({
    clock: systemClock(),
    control: {} as ControlClient,
    historyStore,
    isEnabled: () => true,
  })
  for (const socket of [{}, { encrypted: true }, { encrypted: true, remoteAddress: '10.0.0.2' }]) {
    const request = { message: { socket, headers: { 'x-real-ip': '10.0.0.1' } }, exchange: { user: { id: 'ann' } } }
    audit.noteLogin(request as unknown as ApiRequest)
  }
  assert.deepEqual(addresses, ['10.0.0.1', '', '10.0.0.2'])
})

test("a stranger's call to a dashboard without a leader is recorded as refused, not as a local change", async () => {
  const error = unavailable('sessions-unconfirmed', 'no leader')
  assert.equal((await record('/services/create', {}, {}, error))?.Result, 'refused')
})
