/** Which files the parts have, and what they need. */
import assert from 'node:assert/strict'
import { globSync } from 'node:fs'
import { test } from 'node:test'
import { listResultNames, ROOT } from '../../runner/contract.ts'
import { findNeeds, keepPossible } from '../../runner/needs.ts'
import { DEFAULT_PARTS, PART_NAMES, selectJobs } from '../../runner/parts.ts'

const list = (...names: readonly string[]): readonly string[] => selectJobs(names).flatMap(listResultNames)

function listWithout(lacking: string): readonly string[] {
  const { jobs } = keepPossible(selectJobs(['gate']), (need) => (need === lacking ? 'it is missing' : undefined))
  return jobs.flatMap(listResultNames)
}

test('each test file runs either in the gate or with the rest, unless it needs another machine', () => {
  const all = globSync('test/!(laptop|npm|systems|vagrant|vm)/**/*.test.ts', { cwd: ROOT })
  const run = ['gate', 'rest'].flatMap((part) => list(part))
  assert.deepEqual(run.filter((name) => name.endsWith('.test.ts')).sort(), all.sort())
})

test('tests of memory and failover run alone, after all others', () => {
  const isolated = selectJobs(['gate', 'rest']).filter((job) => job.kind === 'isolated')
  const firstAlone = isolated.findIndex((job) => job.runsAlone)
  for (const { file } of isolated.slice(0, firstAlone)) assert.doesNotMatch(file, /memory|failover/)
  assert.ok(isolated.slice(firstAlone).every((job) => job.runsAlone))
})

test('every part has files that exist, and an unknown name is refused', () => {
  for (const part of PART_NAMES) assert.notEqual(list(part).length, 0, part)
  for (const name of ['volume', 'test/unit/none.test.ts']) assert.throws(() => list(name), /is no part, feature/)
})

test('npm test needs no server that would change the machine, and no history', () => {
  const needs = selectJobs(DEFAULT_PARTS).flatMap(findNeeds)
  assert.ok(needs.includes('chromium'), 'the needs of imported modules count')
  for (const need of ['sshd', 'ufw', 'dockerd', 'git-history']) assert.ok(!needs.includes(need), need)
})

for (const [lacking, kept, leftOut] of [
  ['linux', 'unit/manager/scheduler/core', 'unit/shared/base/program'],
  ['namespaces', 'unit/shared/base/program', 'e2e/tour'],
  ['git-history', 'e2e/tour', 'e2e/previous-build'],
  ['xz', 'unit/runtime/layers/changes', 'unit/runtime/layers/compression'],
] as const)
  test(`without ${lacking}, ${kept} runs and ${leftOut} is left out`, () => {
    const names = listWithout(lacking)
    assert.ok(names.includes(`test/${kept}.test.ts`))
    assert.ok(!names.includes(`test/${leftOut}.test.ts`))
  })
