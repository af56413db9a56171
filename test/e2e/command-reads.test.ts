/** The commands in command-lines/reads.txt print the same in docker and in essaim. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { compareConcurrently, linesOf, startCommandFixture, type CommandFixture } from '../kit/command-fixture.ts'

let fixture: CommandFixture
before(async () => {
  fixture = await startCommandFixture('e2read', '198.18.91')
})
after(async () => fixture[Symbol.asyncDispose]())

for (const line of linesOf('reads.txt', 'DIRECTORY')) {
  test(`docker ${line}`, async () => {
    const { docker, essaim } = await compareConcurrently(fixture.pair, line.replaceAll('DIRECTORY', fixture.directory))
    assert.deepEqual(essaim, docker)
  })
}

test("a bad time gets docker's message, followed by the allowed forms", async () => {
  const { docker, essaim } = await compareConcurrently(fixture.pair, 'logs --since nosuch off')
  const message = 'invalid value for "since": failed to parse value as time or duration: "nosuch"'
  assert.deepEqual(docker, { status: 1, stdout: '', stderr: `${message}\n` })
  assert.deepEqual(essaim, { status: 1, stdout: '', stderr: `${message}; use 2h, 3d, 14:30 or 2027-01-31T14:30\n` })
})
