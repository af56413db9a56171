/** The commands in command-lines/faults.txt fail with the same message and status in docker and in essaim. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { compareConcurrently, linesOf, startCommandFixture, type CommandFixture } from '../kit/command-fixture.ts'

let fixture: CommandFixture
before(async () => {
  fixture = await startCommandFixture('e2fault', '198.18.92')
})
after(async () => fixture[Symbol.asyncDispose]())

for (const line of linesOf('faults.txt', 'DIRECTORY')) {
  test(`docker ${line}`, async () => {
    const { docker, essaim } = await compareConcurrently(fixture.pair, line.replaceAll('DIRECTORY', fixture.directory))
    const response = essaim as { readonly stderr: string }
    const stderr = response.stderr.replaceAll(/^.*\(Essaim only\)\n/gm, '')
    assert.deepEqual({ ...response, stderr }, docker)
  })
}
