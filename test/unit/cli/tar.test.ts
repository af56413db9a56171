// Needs: gnu-tar
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { test } from 'node:test'
import { listTree, packTar } from '../../../src/cli/tar.ts'

test("GNU tar finds no difference between a directory and the client's archive of it", async (t) => {
  const cwd = mkdtempSync(join(tmpdir(), 'tar-'))
  t.after(() => rmSync(cwd, { recursive: true }))
  const script = `mkdir -p in/empty; cd in; : >none; head -c 512 /dev/urandom >block; head -c 3000000 /dev/urandom >large
    ln large twin; ln -s /etc/passwd outside; ln -s ${'x'.repeat(200)} far; echo >'été ${'n'.repeat(150)}'; mkfifo pipe
    chmod 4750 block; find . -exec touch -h -d @1700000000 {} +`
  execFileSync('sh', ['-ec', script], { cwd })
  const input = await buffer(packTar(listTree(join(cwd, 'in'), 'in'), { keepsOwners: true }))
  execFileSync('tar', ['--compare', '-f', '-'], { cwd, input })
  const listed = execFileSync('tar', ['-tvf', '-'], { input }).toString().trim().split('\n')
  assert.equal(listed.map((line) => line[0]).join(''), 'd-dl--lph-')
})
