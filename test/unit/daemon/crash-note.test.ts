/** What a dying process tells essaimd. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { takeCrashNote, writeCrashNote } from '../../../src/daemon/process/crash-note.ts'
import { dataLoss } from '../../../src/shared/base/errors.ts'

const fullDisk = Object.assign(new Error('no space'), { code: 'ENOSPC', syscall: 'write' })

for (const [name, error, text, isBug] of [
  ['a TypeError', new TypeError('broken\nsecret values'), 'has crashed: TypeError: broken', true],
  ['an error without a code', new Error('applied twice'), 'has crashed: Error: applied twice', true],
  [
    'a wrapped bug',
    new Error('cannot apply', { cause: new RangeError('x') }),
    'has crashed: Error: cannot apply',
    true,
  ],
  ['a full disk', new Error('cannot write', { cause: fullDisk }), 'has exited: Error: cannot write', false],
  ['a corrupt log', dataLoss('log-corrupt', 'corrupt'), 'has exited: EssaimError: corrupt', false],
] as const)
  test(`an exit because of ${name} is reported once, and ${isBug ? 'as a bug' : 'not as a bug'}`, (context) => {
    const directory = mkdtempSync('/tmp/essaim-crash-')
    context.after(() => rmSync(directory, { recursive: true }))
    const file = join(directory, 'crash')
    writeCrashNote(file, error)
    assert.deepEqual([takeCrashNote(file), takeCrashNote(file)], [{ text, isBug }, undefined])
  })
