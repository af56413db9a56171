import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { FEATURES, listFiles } from '../../runner/features.ts'
import { readList } from '../../runner/parts.ts'

const read = (file: string): string => readFileSync(join(import.meta.dirname, '../../..', file), 'utf8')

test('HACKING.md lists the features of npm test', () => {
  const line = /^The features are (.*)$/m.exec(read('HACKING.md'))?.[1] ?? ''
  assert.deepEqual(line.match(/(?<=`)\w+(?=`)/g), FEATURES)
})

for (const list of ['quick', 'gate'])
  test(`${list}.txt has a test of each feature on a real cluster`, () => {
    const files = readList(list).filter((file) => file.startsWith('test/e2e/'))
    const untested = FEATURES.filter((feature) => !listFiles(feature).some((file) => files.includes(file)))
    assert.deepEqual(untested, [])
  })

test('a feature has its files at every level, and not those of another feature', () => {
  const files = listFiles('volumes')
  const levels = new Set(files.map((file) => file.split('/')[1]))
  assert.deepEqual([...levels], ['apps', 'chaos', 'e2e', 'escape', 'integration', 'long', 'unit'])
  assert.ok(!files.includes('test/e2e/https.test.ts'))
})
