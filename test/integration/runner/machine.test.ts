/** The runner's own machines, and what it and the quick start do where root may not create them. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { ROOT, runCommand, type CommandResult } from '../../kit/cluster.ts'
import type { Result } from '../../runner/contract.ts'
import { runJob } from '../../runner/jobs.ts'

/** Runs a program without the capabilities that an unprivileged container lacks. */
function runUnprivileged(...command: readonly string[]): Promise<CommandResult> {
  return runCommand('setpriv', ['--bounding-set=-sys_admin,-net_admin', '--inh-caps=-all', ...command])
}

test('in an unprivileged container, the runner runs what it can, and a complete run fails', async () => {
  const files = ['test/unit/kit/eventually.test.ts', 'test/e2e/tour.test.ts']
  const command = [process.execPath, join(ROOT, 'test/runner/main.ts'), ...files]
  const { status, stdout } = await runUnprivileged(...command)
  assert.equal(status, 0, stdout)
  assert.match(stdout, /^ok .*eventually[^]*left out: test\/e2e\/tour.*\n.*--privileged\n.*\n\d+ passed, 0 failed\n$/)
  assert.equal((await runUnprivileged(...command, '--complete')).status, 1)
})

test('in an unprivileged container, the quick start says what each kind of hosts lacks', async () => {
  const { status, stdout, stderr } = await runUnprivileged(join(ROOT, 'deploy/quickstart.sh'))
  assert.equal(status, 1)
  assert.match(
    stdout + stderr,
    /^quickstart: Docker .*\. Without Docker, root may not create namespaces here.*--privileged\n$/,
  )
})

for (const [what, body, hasFailed] of [
  ['passes if it runs to its end', '', false],
  ['fails if it exits with status 0 too early', 'process.exit(0)', true],
  ['fails if the process that reports for it is killed', "process.kill(process.ppid, 'SIGKILL')", true],
] as const)
  test(`a file on its own machine ${what}`, async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'runner-'))
    t.after(() => rmSync(directory, { recursive: true }))
    const file = join(directory, 'inner.test.ts')
    writeFileSync(file, `import { test } from 'node:test'; test('first', () => {}); test('second', () => { ${body} })`)
    const results: Result[] = []
    await runJob({ kind: 'isolated', file }, { signal: t.signal, onResult: (result) => results.push(result) })
    const failed = results.map(({ failures }) => failures.length > 0)
    assert.deepEqual(failed, [hasFailed], JSON.stringify(results))
  })
