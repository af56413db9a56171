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

test('npm test has an end-to-end case of each feature', () => {
  const quick = readList('quick')
  const isQuick = (file: string): boolean => file.startsWith('test/e2e/') && quick.includes(file)
  assert.deepEqual(
    FEATURES.filter((feature) => !listFiles(feature).some(isQuick)),
    [],
  )
})

test('a feature has its files at every level, and not those of another feature', () => {
  const files = listFiles('volumes')
  const levels = new Set(files.map((file) => file.split('/')[1]))
  assert.deepEqual([...levels], ['apps', 'chaos', 'e2e', 'escape', 'integration', 'long', 'unit'])
  assert.ok(!files.includes('test/e2e/https.test.ts'))
})
