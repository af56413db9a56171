import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Cli } from '../../../src/cli/command.ts'
import { locate, readCommandLine } from '../../../src/cli/flags/locate.ts'
import { loadGroups } from '../../../src/cli/groups.ts'

const specs = await loadGroups([])
const DIGEST = `sha256:${'a'.repeat(64)}`

/** Runs a command up to its first use of the engine. */
async function findOutcome(line: string, DOCKER_CONTENT_TRUST: string): Promise<'refused' | 'sent'> {
  const reading = readCommandLine('essaim', locate('essaim', specs, line.split(' ')) ?? assert.fail(line))
  assert.ok(reading.is === 'command', line)
  const reached = new Error('the command has reached the engine')
  const stream = { write: () => true }
  const cli = {
    env: { DOCKER_CONTENT_TRUST },
    configDir: '/nonexistent',
    stdout: stream,
    stderr: stream,
    client() {
      throw reached
    },
  }
  try {
    await reading.command.run(cli as unknown as Cli, reading.args, reading.options)
  } catch (error) {
    if (String(error).includes(reached.message)) return 'sent'
    if (String(error).includes('See who signed an image')) return 'refused'
    throw error
  }
  return assert.fail(`${line} has needed no engine`)
}

const VERIFIED = [
  'pull web',
  'push web',
  'build https://example.org/web.git',
  'create web',
  'run --detach web',
  'service create web',
  'service update --image web:2 web',
  'plugin install sshfs',
  'plugin upgrade sshfs',
  'plugin push sshfs',
]

for (const line of VERIFIED)
  test(`"${line}" is refused with DOCKER_CONTENT_TRUST=1, and only then`, async () => {
    for (const value of ['1', 'yes']) assert.equal(await findOutcome(line, value), 'refused')
    for (const value of ['', '0', 'false']) assert.equal(await findOutcome(line, value), 'sent')
  })

test('content trust does not affect what Docker would not verify', async () => {
  const lines = [`pull web@${DIGEST}`, `create ${DIGEST}`, 'pull --disable-content-trust web', 'service update web']
  for (const line of lines) assert.equal(await findOutcome(line, '1'), 'sent', line)
})

test('--disable-content-trust=false asks for content trust too', async () => {
  assert.equal(await findOutcome('pull --disable-content-trust=false web', ''), 'refused')
})
