import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { closeSync, linkSync, mkdirSync, mkdtempSync, openSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { readChanges } from '../../../../src/runtime/layers/changes.ts'

// To open each directory on the way for each file and layer, the comparison would need 90 million steps.
test('files in a deep directory of an image with many layers are compared without going down for each', async (t) => {
  const root = mkdtempSync(join(tmpdir(), 'essaim-changes-'))
  t.after(() => execFileSync('rm', ['-rf', root]))
  const upper = join(root, 'upper')
  const lower = join(root, 'lower')
  const deep = '/d'.repeat(1_500)
  for (const layer of [upper, lower]) {
    mkdirSync(layer + deep, { recursive: true })
    writeFileSync(`${layer}${deep}/old`, '')
  }
  const directory = openSync(upper + deep, 'r')
  for (let file = 0; file < 2_000; file += 1)
    linkSync(`/proc/self/fd/${directory}/old`, `/proc/self/fd/${directory}/${file}`)
  closeSync(directory)
  const changes = await readChanges(upper, Array<string>(30).fill(lower))
  assert.equal(changes.filter(({ Kind }) => Kind === 1).length, 2_000)
  assert.deepEqual(changes.at(-1), { Path: `${deep}/old`, Kind: 0 })
})
