// Needs: ps
import assert from 'node:assert/strict'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { runProgram, runProgramSync } from '../../../../src/shared/base/program.ts'

const LIMIT = { timeoutMs: 60_000 }
const runSync: typeof runProgram = async (...args) => runProgramSync(...args)

for (const [name, run] of Object.entries({ runProgram, runProgramSync: runSync })) {
  const sh = (script: string, options = {}) => run('sh', ['-c', script, 'a-secret'], { ...LIMIT, ...options })

  test(`${name} passes input and environment, and returns the output`, async () => {
    const result = await sh('cat; echo "$A" >&2', { input: 'in', env: { A: 'a' } })
    assert.deepEqual(result, { exitCode: 0, stdout: 'in', stderr: 'a\n' })
  })

  test(`${name} reports a failure in one line, without the arguments`, async () => {
    const script = 'printf "no\\nway\\n" >&2; exit 3'
    const facts = { exitCode: 3, reason: 'no way' }
    await assert.rejects(sh(script), { code: 'program-failed', message: 'sh failed: no way', facts })
    assert.equal((await sh(script, { anyExitCode: true })).exitCode, 3)
    await assert.rejects(sh('kill -9 $$', { anyExitCode: true }), /killed by SIGKILL/)
    await assert.rejects(run('no-such-program', [], LIMIT), { code: 'program-missing' })
    await assert.rejects(run('/dev/null', [], LIMIT), { code: 'program-failed', message: /EACCES/ })
  })

  test(`${name} kills a program that hangs or prints without end`, async () => {
    await assert.rejects(sh('trap "" TERM; exec sleep 600', { timeoutMs: 50 }), /did not end within 0.05 s/)
    await assert.rejects(sh('exec yes', { anyExitCode: true }), /longer than 16 MiB/)
    assert.equal((await sh('head -c 100000 /dev/zero >&2')).stderr.length, 4_000)
  })

  test(`${name} accepts a program that does not read its input`, async () => {
    assert.equal((await sh('true', { input: Buffer.alloc(1 << 20) })).exitCode, 0)
  })
}

test('the signal of runProgram also kills the children of the program', async (t) => {
  const file = join(mkdtempSync(join(tmpdir(), 'program-')), 'pid')
  t.after(() => rmSync(join(file, '..'), { recursive: true }))
  const stop = new AbortController()
  const script = 'sleep 600 & echo $! >"$0.new"; mv "$0.new" "$0"; wait'
  const running = runProgram('sh', ['-c', script, file], { ...LIMIT, signal: stop.signal })
  while (!existsSync(file)) await sleep(10)
  stop.abort(new Error('stopped'))
  await assert.rejects(running, /stopped/)
  const options = { ...LIMIT, anyExitCode: true }
  const { stdout } = await runProgram('ps', ['-o', 'state=', '-p', readFileSync(file, 'utf8').trim()], options)
  assert.notEqual(stdout.trim(), 'S')
})
