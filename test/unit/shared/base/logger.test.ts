import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { test } from 'node:test'

test('a program whose log is on a full disk keeps running', () => {
  const program = `
    const { createLogger } = await import('${import.meta.resolve('../../../../src/shared/base/logger.ts')}')
    createLogger({ level: 'info' }).info({}, 'no room for this')
    process.stdout.write('alive')`
  const run = spawnSync('sh', ['-c', '"$0" --input-type=module -e "$1" 2>/dev/full', process.execPath, program])
  assert.deepEqual([run.status, run.stdout.toString()], [0, 'alive'])
})
