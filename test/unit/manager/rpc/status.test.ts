import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Metadata, status } from '@grpc/grpc-js'
import { ControlService } from '../../../../proto/gen/control.ts'
import { asDaemonError } from '../../../../src/api/control-client.ts'
import { EssaimError, invalidArgument, type ErrorClass } from '../../../../src/shared/base/errors.ts'
import { fromServiceError, toGrpcStatus } from '../../../../src/manager/rpc/index.ts'

const CLASSES: readonly ErrorClass[] = [
  'invalid-argument',
  'not-found',
  'already-exists',
  'conflict',
  'failed-precondition',
  'unauthenticated',
  'permission-denied',
  'unavailable',
  'deadline-exceeded',
  'canceled',
  'not-implemented',
  'not-modified',
  'resource-exhausted',
  'out-of-range',
  'data-loss',
  'internal',
]

/** What a client of grpc-js throws for a status. */
function serviceError(from: ReturnType<typeof toGrpcStatus>): Error {
  return Object.assign(new Error(`${String(from.code)}: ${from.details}`), {
    code: from.code,
    details: from.details,
    metadata: from.metadata,
  })
}

describe('errors over gRPC', () => {
  for (const each of CLASSES) {
    test(`an error of class ${each} arrives with its class, code, facts and hint`, () => {
      const sent = new EssaimError({
        class: each,
        code: 'some-code',
        message: 'what happened',
        facts: { nodeId: 'n', port: 1 },
        hint: 'do this',
        retryable: true,
      })
      const received = fromServiceError(serviceError(toGrpcStatus(sent)))
      assert.equal(received.class, each)
      assert.equal(received.code, 'some-code')
      assert.equal(received.message, 'what happened')
      assert.deepEqual(received.facts, { nodeId: 'n', port: 1 })
      assert.equal(received.hint, 'do this')
      assert.equal(received.retryable, true)
    })
  }

  test('facts too large for a header are left out, the error is not', () => {
    const sent = new EssaimError({ class: 'internal', code: 'big', message: 'm', facts: { text: 'x'.repeat(20_000) } })
    const received = fromServiceError(serviceError(toGrpcStatus(sent)))
    assert.equal(received.code, 'big')
    assert.deepEqual(received.facts, {})
  })

  test('an unknown error becomes an internal error with only its message', () => {
    const sent = toGrpcStatus(new TypeError('x is not a function'))
    assert.equal(sent.code, status.INTERNAL)
    assert.equal(fromServiceError(serviceError(sent)).code, 'rpc-failed')
  })

  test('a transport error is mapped by its status code', () => {
    const error = serviceError({ code: status.UNAVAILABLE, details: 'Connection dropped', metadata: new Metadata() })
    assert.equal(fromServiceError(error).class, 'unavailable')
  })

  test('a client learns that a manager ended during its call', () => {
    const details = 'Received RST_STREAM with code 0 (Call ended without gRPC status)'
    const error = asDaemonError(
      fromServiceError(serviceError({ code: status.INTERNAL, details, metadata: new Metadata() })),
      ControlService.createService.path,
    )
    assert.equal(error.class, 'unavailable')
    assert.match(error.message, /^a manager stopped .* may or may not have been made$/)
  })

  test("only errors about Docker's objects get dockerd's prefix", () => {
    const error = invalidArgument('bad-name', 'the name is too long')
    const [service, user] = [ControlService.createService, ControlService.putUser].map(({ path }) =>
      asDaemonError(error, path),
    )
    assert.equal(service?.message, 'rpc error: code = InvalidArgument desc = the name is too long')
    assert.deepEqual([user?.message, user?.facts['status']], ['the name is too long', 400])
  })

  test('an undecodable request is an error of the caller', () => {
    const error = serviceError({
      code: status.INTERNAL,
      details: 'Error deserializing request: Value is larger than Number.MAX_SAFE_INTEGER',
      metadata: new Metadata(),
    })
    assert.equal(fromServiceError(error).class, 'invalid-argument')
  })

  test('metadata that is not ours is not trusted', () => {
    const metadata = new Metadata()
    metadata.set('essaim-error-bin', Buffer.from('{"class":"nonsense","code":1,"facts":{}}'))
    const received = fromServiceError(serviceError({ code: status.NOT_FOUND, details: 'd', metadata }))
    assert.equal(received.class, 'not-found')
    assert.equal(received.code, 'rpc-failed')
  })
})
