/** Functions that run in helper processes report a failed system call to their caller. */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { after, test } from 'node:test'
import { injectFaults, NEEDS_INJECTOR, type FaultRule } from '../../kit/faults/index.ts'

const directory = mkdtempSync('/tmp/essaim-calls-')
after(() => rmSync(directory, { recursive: true }))

/** Returns the outcome of a probe. Its process must survive the fault. */
async function probe(name: string, rule: FaultRule): Promise<string> {
  const child = spawn(process.execPath, [join(import.meta.dirname, 'container-call-probes.ts'), name, directory])
  await once(child.stdout, 'readable')
  await using faults = await injectFaults([child.pid!], [rule])
  child.stdin.end('go')
  const [output, errors] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'exit')])
  assert.equal((await faults.stop()).length, 1)
  assert.equal(child.exitCode, 0, errors)
  return output
}

for (const call of ['open', 'read'])
  test(`PG_VERSION does not count as empty if ${call} fails`, NEEDS_INJECTOR, async () => {
    writeFileSync(join(directory, 'PG_VERSION'), '15\n')
    assert.match(await probe('version', { match: new RegExp(` ${call} .*PG_VERSION$`), error: 'EIO' }), /threw/)
  })

test('a sandbox that cannot be spawned does not end its caller', NEEDS_INJECTOR, async () => {
  assert.match(await probe('sandbox', { match: / socketpair/, error: 'EMFILE' }), /threw .*too many open files/)
})

test('ADD does not take an archive for a plain file because xz cannot be started', NEEDS_INJECTOR, async () => {
  execFileSync('tar', ['-cJf', join(directory, 'files.tar.xz'), '-C', '/etc', 'passwd'])
  assert.match(await probe('archive', { match: / execve /, error: 'EAGAIN' }), /threw/)
})
