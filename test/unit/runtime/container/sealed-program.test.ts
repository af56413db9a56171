import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { SealedProgram } from '../../../../src/runtime/container/sealed-program.ts'

const directory = mkdtempSync(join(tmpdir(), 'sealed-program-'))
after(() => rmSync(directory, { recursive: true }))

function program(name: string, text: string): string {
  const path = join(directory, name)
  writeFileSync(path, `#!/bin/sh\n${text}\n`)
  chmodSync(path, 0o755)
  return path
}

test('a program runs from a copy that nobody can write to, also after it is replaced', async () => {
  const path = program('tool', 'echo "one $1"')
  const sealed = new SealedProgram(path)
  assert.equal(sealed.path, path, 'not prepared yet')
  await sealed.prepare(silentLogger)
  assert.match(sealed.path, /^\/proc\/\d+\/fd\/\d+$/)
  assert.equal(execFileSync(sealed.path, ['x']).toString(), 'one x\n')
  assert.throws(() => {
    writeFileSync(sealed.path, 'other', { flag: 'r+' })
  }, /EPERM/)
  rmSync(path)
  program('tool', 'echo "another $1"')
  assert.notEqual(sealed.path, path)
  assert.equal(execFileSync(sealed.path, ['x']).toString(), 'another x\n')
})

test('a program that does not run, or is not there, keeps its path', async () => {
  for (const path of [program('broken', 'exit 1'), join(directory, 'missing')]) {
    const sealed = new SealedProgram(path)
    await sealed.prepare(silentLogger)
    assert.equal(sealed.path, path)
  }
})
