/**
 * What fails fails with the same words and the same status from docker and from essaim: command-lines/faults.txt has
 * the lines.
 */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { compareAtOnce, linesOf, startCommandFixture, type CommandFixture } from '../kit/command-fixture.ts'

let fixture: CommandFixture
before(async () => {
  fixture = await startCommandFixture('e2fault', '198.18.92')
})
after(async () => fixture[Symbol.asyncDispose]())

for (const line of linesOf('faults.txt', 'FOLDER')) {
  test(`docker ${line}`, async () => {
    const { docker, essaim } = await compareAtOnce(fixture.pair, line.replaceAll('FOLDER', fixture.folder))
    const answer = essaim as { readonly stderr: string }
    const stderr = answer.stderr.replaceAll(/^.*\(Essaim only\)\n/gm, '')
    assert.deepEqual({ ...answer, stderr }, docker)
  })
}
