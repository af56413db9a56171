import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { ControlService } from '../../../../proto/gen/control.ts'
import { unavailable } from '../../../../src/shared/base/errors.ts'
import { linearizable } from '../../../../src/manager/control/linearizable.ts'
import type { MountedService } from '../../../../src/manager/rpc/contract.ts'

type Plain = (request: unknown, call: unknown) => Promise<unknown>
const call = { caller: { kind: 'local' }, signal: new AbortController().signal }

/** Returns all methods of the control service. Each records its calls. */
function traced(events: string[]): MountedService {
  const names = Object.keys(ControlService)
  const handlers = Object.fromEntries(
    names.map((name) => [
      name,
      () => {
        events.push(name)
        return Promise.resolve(name)
      },
    ]),
  )
  return { definition: ControlService, handlers }
}

const serve = (service: MountedService, name: string): Promise<unknown> =>
  (service.handlers[name] as unknown as Plain)({}, call)

describe('reads of the control API', () => {
  test('each call that only reads waits until the leader is confirmed, and nothing else does', async () => {
    const events: string[] = []
    const service = linearizable(traced(events), () => {
      events.push('confirmed')
      return Promise.resolve()
    })
    for (const name of Object.keys(ControlService)) {
      events.length = 0
      assert.equal(await serve(service, name), name)
      assert.deepEqual(events, /^(get|list|find|forecast|plan)/.test(name) ? ['confirmed', name] : [name], name)
    }
  })

  test('without a majority there is no leader, and no stale response', async () => {
    const events: string[] = []
    const service = linearizable(traced(events), () =>
      Promise.reject(unavailable('no-quorum', 'the read was not confirmed')),
    )
    await assert.rejects(serve(service, 'listServices'), { code: 'no-leader' })
    assert.deepEqual(events, [])
  })
})
