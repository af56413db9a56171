/** What each kind of access may do at the gateway. test/escape/backups.test.ts attacks a cluster. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:http2'
import { duplexPair, Readable } from 'node:stream'
import { test } from 'node:test'
import { Gateway, type GatewayAccess } from '../../../../src/data/backup/gateway.ts'
import type { Target } from '../../../../src/data/backup/target/index.ts'
import { unavailable } from '../../../../src/shared/base/errors.ts'

const NAME = 'a'.repeat(64)

/**
 * Sends one request to a gateway before a repository that has only its `config`. Returns the status and the changes.
 */
async function send(access: GatewayAccess, method: string, path: string): Promise<string> {
  const changes: string[] = []
  const target: Partial<Target> = {
    list: async () => [],
    size: async (file) => (file === 'repo/config' ? 1 : undefined),
    createDirectories: async () => void changes.push('created'),
    write: async () => void changes.push('written'),
    remove: async () => void changes.push('removed'),
  }
  await using gateway = new Gateway(target as Target, 'repo', access)
  const [near, far] = duplexPair()
  void gateway.serve(far)
  const session = connect('http://gateway', { createConnection: () => near }).on('error', () => undefined)
  const body = method === 'POST' ? 'x' : ''
  const headers = { ':method': method, ':path': path, 'content-length': body.length }
  const request = session.request(headers, { endStream: false }).end(body)
  const [response] = (await once(request, 'response')) as [Record<string, number>]
  session.destroy()
  return [response[':status'], ...changes].join(' ')
}

for (const [sentence, method, path, expected] of [
  ['only a manager creates a repository', 'POST', '/?create=true', ['404', '404', '200 created']],
  ['only a manager adds a key', 'POST', `/keys/${NAME}`, ['403', '403', '200 written']],
  ['only a manager deletes data', 'DELETE', `/data/${NAME}`, ['403', '403', '200 removed']],
  ['a node that saves may add an index', 'POST', `/index/${NAME}`, ['403', '200 written', '200 written']],
  ['nobody replaces the configuration', 'POST', '/config', ['403', '403', '403']],
] as const)
  test(`at the gateway, ${sentence}`, async () => {
    const accesses = ['read', 'append', 'manage'] as const
    assert.deepEqual(await Promise.all(accesses.map((access) => send(access, method, path))), expected)
  })

async function* cutOff(): AsyncGenerator<Buffer> {
  yield Buffer.from('half')
  throw new Error('the transfer was cut off')
}

for (const [what, read, reason] of [
  ['refuses a download', () => Promise.reject(unavailable('backup-target', 'cap exceeded')), /cap exceeded/],
  ['cuts a download off', async () => ({ size: 8, body: Readable.from(cutOff()) }), /cannot read repo .* cut off/],
] as const)
  test(`a target that ${what} is blamed, and the gateway ends restic's retries at the tenth`, async () => {
    await using gateway = new Gateway({ read } as Partial<Target> as Target, 'repo', 'read')
    const [near, far] = duplexPair()
    far.once('close', () => near.destroy())
    void gateway.serve(far)
    const session = connect('http://gateway', { createConnection: () => near }).on('error', () => undefined)
    let attempts = 0
    for (; !far.destroyed && attempts < 20; attempts += 1) {
      const request = session.request({ ':path': `/data/${NAME}` }).on('error', () => undefined)
      await new Promise((resolve) => request.resume().once('close', resolve))
    }
    session.destroy()
    assert.equal(attempts, 10)
    assert.match(String(gateway.failure), reason)
  })
