import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { connect, type TcpNetConnectOpts } from 'node:net'
import { test } from 'node:test'
import { explainError, messageOf, unavailable } from '../../../../src/shared/base/errors.ts'

const failureOf = (options: TcpNetConnectOpts): Promise<unknown> => once(connect(options), 'connect').catch(messageOf)

test("the system's errors are shown in words, without their codes", async () => {
  assert.equal(await readFile('/missing').catch(messageOf), 'open /missing: no such file or directory')
  assert.equal(await failureOf({ host: '127.0.0.1', port: 1 }), 'cannot connect to 127.0.0.1:1: connection refused')
  assert.equal(messageOf(new Error('getaddrinfo ENOTFOUND mail.test')), 'cannot look up mail.test: no such host')
})

test("the end of gRPC's sentence is not part of an address", () => {
  const error = new Error('Last error: Error: connect ECONNREFUSED 10.0.0.1:2377. Resolution note:')
  assert.equal(messageOf(error), 'Last error: cannot connect to 10.0.0.1:2377: connection refused. Resolution note:')
})

test('the error for a host with several addresses has a message', async () => {
  const addresses = ['127.0.0.1', '127.0.0.2'].map((address) => ({ address, family: 4 }))
  const failure = await failureOf({
    host: 'two.test',
    port: 1,
    lookup: (_host, _options, done) => done(null, addresses),
  })
  assert.equal(failure, 'cannot connect to 127.0.0.1:1: connection refused')
})

test("an error keeps the words of a user's program, and its explanation has the hint", () => {
  const error = unavailable('failed', 'it logged: connect ECONNREFUSED db:5432', { hint: 'start db' })
  assert.equal(explainError(error), 'it logged: connect ECONNREFUSED db:5432: start db')
})

test('a failed cleanup does not hide the message of the first error', () => {
  const work = (): void => {
    using _resource = { [Symbol.dispose]: () => assert.fail('cleanup') }
    throw new Error('first')
  }
  assert.throws(work, (error) => messageOf(error) === 'first')
})
