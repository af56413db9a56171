import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { injectAtStartup, NEEDS_INJECTOR, type FaultRule } from '../../kit/faults/index.ts'

/** Evaluates expressions in a new process, and returns `ok` or the error code of each. */
async function evaluate(rule: FaultRule, ...expressions: readonly string[]): Promise<string> {
  const steps = expressions.map((each) => `try { await ${each}; console.log('ok') } catch (e) { console.log(e.code) }`)
  const script = `process.stdin.resume().on('end', async () => { ${steps.join('\n')} })`
  const child = spawn(process.execPath, ['--eval', script])
  await using _faults = await injectAtStartup(child, [rule])
  child.stdin.end()
  return (await text(child.stdout)).trim().replaceAll('\n', ' ')
}

const READ_USERS = "fs.promises.readFile('/etc/passwd')"
const READ_GROUPS = "fs.readFileSync('/etc/group')"

test('the injector fails only the chosen call, also in a thread', NEEDS_INJECTOR, async () => {
  const rule = { match: /^node open \/etc\/passwd$/, skip: 1, error: 'EMFILE' } as const
  assert.equal(await evaluate(rule, READ_USERS, READ_GROUPS, READ_USERS, READ_USERS), 'ok ok EMFILE ok')
})

test('a lasting fault spreads to other calls after its first failure', NEEDS_INJECTOR, async () => {
  const rule = { match: / read \/etc\/passwd$/, spreadsTo: / read \/etc\//, forMs: 600_000 }
  assert.equal(await evaluate(rule, READ_GROUPS, READ_USERS, READ_GROUPS), 'ok EIO EIO')
})

test('the injector can fail the start of another program, but not its calls', NEEDS_INJECTOR, async () => {
  const rule = { match: / open \/etc\/passwd$| execve cat \/etc\/group$/, times: Infinity }
  const cat = (file: string): string => `child_process.execFileSync('cat', ['${file}'])`
  assert.equal(await evaluate(rule, cat('/etc/passwd'), cat('/etc/group')), 'ok ENOMEM')
})
