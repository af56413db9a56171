import assert from 'node:assert/strict'
import { test } from 'node:test'
import { STACK_LABEL } from '../../../src/shared/base/stack-labels.ts'
import { toTaskLog } from '../../../src/engine/io/output.ts'

function stackOfLog(serviceName: string, storedStack?: string): string | undefined {
  const config = { Labels: { 'com.docker.swarm.service.name': serviceName, [STACK_LABEL]: 'shop' }, Env: [] }
  const task = { taskId: 't', serviceId: 's', stack: storedStack }
  const facts = { task, config, hostConfig: { LogConfig: { Type: 'json-file' } }, imageId: '', args: [] }
  return toTaskLog({ records: { directory: () => '/' } } as never, { id: 'c', facts } as never)?.stack
}

test("the log of an old container belongs to the stack of its label only if its service's name agrees", () => {
  assert.deepEqual([stackOfLog('shop_web'), stackOfLog('bank_web'), stackOfLog('shop_web', '')], ['shop', '', ''])
})
