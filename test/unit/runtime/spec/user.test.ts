import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hasCode } from '../../../../src/shared/base/errors.ts'
import { resolveUser } from '../../../../src/runtime/spec/index.ts'

const FILES = {
  passwd: 'root:x:0:0::/root:/bin/sh\nweb:x:33:34::/srv:/bin/sh\nbroken line\n',
  group: 'root:x:0:\nweb:x:34:\nlog:x:50:root,web\nextra:x:60:\n',
}

const TABLE: readonly (readonly [string, string, readonly string[], object])[] = [
  ['nobody named is root', '', [], { uid: 0, gid: 0, additionalGids: [0, 50], home: '/root' }],
  [
    'a name has its group, its memberships and its home',
    'web',
    [],
    { uid: 33, gid: 34, additionalGids: [34, 50], home: '/srv' },
  ],
  ['an id of an account is that account', '33', [], { uid: 33, gid: 34, additionalGids: [34, 50], home: '/srv' }],
  ['an id without an account has group 0', '1234', [], { uid: 1234, gid: 0, additionalGids: [0], home: '/' }],
  [
    "a group of one's own replaces memberships",
    'web:extra',
    [],
    { uid: 33, gid: 60, additionalGids: [60], home: '/srv' },
  ],
  ['a group may be a number', 'web:7', [], { uid: 33, gid: 7, additionalGids: [7], home: '/srv' }],
  [
    'added groups, by name and number',
    '5',
    ['extra', '70'],
    { uid: 5, gid: 0, additionalGids: [0, 60, 70], home: '/' },
  ],
]

for (const [name, user, groups, expected] of TABLE)
  test(name, () => assert.deepEqual(resolveUser(user, groups, FILES), expected))

test('unknown names are refused', () => {
  assert.throws(
    () => resolveUser('ghost', [], FILES),
    (error) => hasCode(error, 'no-such-user'),
  )
  assert.throws(
    () => resolveUser('web', ['ghost'], FILES),
    (error) => hasCode(error, 'no-such-group'),
  )
  assert.throws(
    () => resolveUser('4294967296', [], FILES),
    (error) => hasCode(error, 'bad-user-id'),
  )
})
