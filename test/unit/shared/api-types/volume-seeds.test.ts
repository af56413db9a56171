/** Which files a release writes, deletes, keeps and asks about. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeedChange, type SeedEffects } from '../../../../src/shared/api-types/seed-changes.ts'
import type { SeedManifest, SeedVersion } from '../../../../src/shared/api-types/seeds.ts'

type Files = Readonly<Record<string, string>>

function version(files: Files, git: Partial<SeedManifest> = {}): SeedVersion {
  const manifest = { untracked: [], unsent: [], mounted: [''], prefix: 'data/', ignoreFiles: [], ...git }
  return { image: 'image', files: Object.entries(files), manifest }
}

const tracked = (entry: string): SeedVersion => version({ a: entry })
const untracked = (entry: string): SeedVersion => version({ a: entry }, { untracked: ['a'] })
const ofOldVersion = (entry: string): SeedVersion => ({ image: 'image', files: [['a', entry]] })
const ignoring = (patterns: readonly string[]) => version({}, { ignoreFiles: [{ directory: '', patterns }] })
const EMPTY = version({})
const WRITTEN = { written: ['a'] }
const REPLACED = { written: ['a'], replaced: ['a'] }
const NOTHING = { written: [], deleted: [], conflicts: [], replaced: [] }

const CASES: readonly (readonly [string, SeedVersion, SeedVersion, Partial<SeedEffects>])[] = [
  ['a tracked file that has left the project is deleted', tracked('f1'), ignoring(['b']), { deleted: ['a'] }],
  ['a file that the project ignores now stays', tracked('f1'), ignoring(['/data/a']), {}],
  ['a file that the project still has stays', tracked('f1'), version({}, { unsent: ['a'] }), {}],
  ['a file outside the mounted parts stays', tracked('f1'), version({}, { mounted: ['b'] }), {}],
  ['a file stays if the patterns are too complex', tracked('f1'), ignoring(['b'.repeat(300_000)]), {}],
  ['an untracked file stays', untracked('f1'), EMPTY, {}],
  ['a file of 0.4.0 stays', ofOldVersion('f1'), EMPTY, {}],
  ['an edit of a tracked file needs no consent', tracked('f1'), tracked('f2'), WRITTEN],
  ['the first edit of a tracked file after 0.4.0 needs no consent', ofOldVersion('f1'), tracked('f2'), WRITTEN],
  ['another mode of an untracked file needs no consent', untracked('f1'), untracked('x1'), WRITTEN],
  ['another untracked file needs consent', untracked('f1'), untracked('f2'), REPLACED],
  ['an untracked file over one of 0.4.0 needs consent', ofOldVersion('f1'), untracked('f2'), REPLACED],
  ['a tracked file over an untracked one needs consent', untracked('f1'), tracked('f2'), REPLACED],
  [
    'a file in the place of a directory with untracked files needs consent',
    version({ a: 'd', 'a/key': 'f1' }, { untracked: ['a/key'] }),
    tracked('f2'),
    { written: ['a'], replaced: ['a/key'] },
  ],
]
for (const [name, current, next, expected] of CASES)
  test(name, () =>
    assert.deepEqual(new SeedChange(current, next).describe(new Map(current.files)), { ...NOTHING, ...expected }),
  )

test('a release spares a file that a task has changed', () => {
  const present = new Map([['a', 'ftask']])
  assert.deepEqual(new SeedChange(tracked('f1'), tracked('f1')).listWrites(present), [])
  for (const next of [tracked('f2'), EMPTY]) {
    const change = new SeedChange(tracked('f1'), next)
    assert.deepEqual(change.describe(present).conflicts, ['a'])
    assert.equal(change.canDiscard('a', present), false)
    assert.equal(change.canDiscard('a', new Map([['a', 'f1']])), true)
  }
})

test('after a fresh clone, the first checkout does not undo the rotation of a key, but replaces a lost one', () => {
  const afterClone = new SeedChange(untracked('f1'), EMPTY).toResult(new Map())
  const change = new SeedChange(afterClone, untracked('f1'))
  assert.deepEqual(change.describe(new Map([['a', 'frotated']])), NOTHING)
  assert.deepEqual(change.describe(new Map()), { ...NOTHING, ...WRITTEN })
})

test('a fresh clone and an upgrade have no effect, but the volume must learn that git has stopped tracking a file', () => {
  const hasEffect = (current: SeedVersion, next: SeedVersion) =>
    new SeedChange(current, next).hasEffect(new Map(current.files))
  assert.equal(hasEffect(untracked('f1'), EMPTY), false)
  assert.equal(hasEffect(ofOldVersion('f1'), tracked('f1')), false)
  assert.equal(hasEffect(tracked('f1'), untracked('f1')), true)
  assert.equal(hasEffect(tracked('f1'), version({}, { unsent: ['a'] })), true)
})
