/** What the audit log says about hostile requests. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { AuditEntry } from '../../../src/shared/api-types/users.ts'
import type { ControlClient } from '../../../src/api/control-client.ts'
import { serviceSpecFromJson } from '../../../src/api/convert/services.ts'
import type { ApiRequest } from '../../../src/api/server.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { unavailable } from '../../../src/shared/base/errors.ts'
import { AuditLog } from '../../../src/daemon/users/audit.ts'
import type { HistoryStore } from '../../../src/monitoring/history/index.ts'

async function record(
  path: string,
  received: object,
  more: object = {},
  error?: Error,
  control: object = {},
): Promise<AuditEntry | undefined> {
  const entries: AuditEntry[] = []
  const historyStore = { add: ({ data }: { data: AuditEntry }) => entries.push(data) } as unknown as HistoryStore
  const audit = new AuditLog({
    clock: systemClock(),
    control: control as ControlClient,
    historyStore,
    isEnabled: () => true,
  })
  const query = { text: () => undefined, all: () => [] }
  const exchange = { method: 'POST', params: {}, query, received, signal: new AbortController().signal, ...more }
  const request = { message: { socket: {}, headers: {} }, exchange, route: { method: exchange.method, path } }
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

test('the audit log names the permissions that a release gives and takes, for each service', async () => {
  const spec = (Name: string, container: object) => ({
    Name,
    TaskTemplate: { ContainerSpec: { Image: 'a', ...container }, Networks: [{ Target: 'n1' }] },
  })
  const secret = (SecretName: string) => ({ Secrets: [{ SecretID: 'x', SecretName, File: { Name: 'key' } }] })
  const running = [spec('shop_web', secret('shop_key_v2')), spec('shop_old', { CapabilityAdd: ['CAP_SYS_TIME'] })]
  const options = { version: 55, registryAuth: '', generateName: () => '' }
  const control = {
    listNetworks: async () => ({ networks: [{ id: 'n1', spec: { annotations: { name: 'shop_default' } } }] }),
    listServices: async () => ({ services: running.map((json) => ({ spec: serviceSpecFromJson(json, options) })) }),
  }
  const detail = async (sent: object) =>
    (await record('/stacks/{name}/releases', sent, { params: { name: 'shop' } }, undefined, control))?.Detail
  const web = { ...secret('shop_key'), Mounts: [{ Type: 'bind', Source: '/etc' }], Env: ['PASSWORD=hunter2'] }
  const Services = [{ Spec: spec('shop_web', web), PreStart: [spec('shop_pre', { Privileged: true })] }]
  const given = '+mount /etc for shop_web, +privileged for shop_pre, +network shop_default for shop_pre'
  assert.equal(
    await detail({ Services, Commit: 'c0ffee', DataFrom: 'bank' }),
    `commit c0ffee, data from bank; ${given}`,
  )
  assert.equal(
    await detail({ Services, Prune: true }),
    `${given}, -capability CAP_SYS_TIME for shop_old, -network shop_default for shop_old`,
  )
  assert.equal(await detail({ RollbackTo: 3 }), 'rollback to release 3')
})

test('the audit log names changed variables without their values, and who gets a restored volume', async () => {
  const variables = await record('/stacks/{name}/variables', { Set: { KEY: 'hunter2' }, Remove: ['OLD'] })
  assert.equal(variables?.Detail, 'set KEY, removed OLD')
  assert.equal((await record('/stacks/{name}/variables', {}, { method: 'GET' }))?.Action, 'stack variables read')
  const restore = await record('/backups/restore', { Volumes: ['bank_db'], As: 'shop_db', Stack: 'shop' })
  assert.equal(restore?.Detail, 'volume bank_db, as shop_db, for the stack shop')
})
