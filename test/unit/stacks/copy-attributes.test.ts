import assert from 'node:assert/strict'
import { test } from 'node:test'
import { toCopyAttributes } from '../../../src/stacks/file-trees/copy-attributes.ts'

/** Each has the client's system and uid, the owners of the files, and the result. */
const CASES: Readonly<Record<string, readonly [string, number | undefined, string, string]>> = {
  'files that a container has written keep their owner': ['linux', 0, '991:991', 'kept 991:991'],
  'files of several users keep their owners': ['linux', 1000, '1000:1000 33:33', 'kept 1000:1000 33:33'],
  "the client's own files are personal": ['linux', 1000, '1000:1000', 'personal 1000:1000'],
  'an account of a directory service is no user of a container': ['linux', 1e6, '1000000:100', 'personal 0:0'],
  'the ids of a Mac mean nothing to a container': ['darwin', 501, '501:20 0:0', 'personal 0:0 0:0'],
  'files that have come from a Mac are personal': ['linux', 0, '501:20', 'personal 0:0'],
  'files on Windows are personal': ['win32', undefined, '0:0', 'personal 0:0'],
}

for (const [name, [platform, uid, owners, expected]] of Object.entries(CASES))
  test(`in a copy, ${name}`, () => {
    const ids = owners.split(' ').map((owner) => owner.split(':').map(Number))
    const found = ids.map(([uid = 0, gid = 0]) => ({ path: 'a', uid, gid, mode: 0o644, modifiedMs: 0 }))
    const { files, isPersonal } = toCopyAttributes(found, { platform, uid })
    assert.equal(
      [isPersonal ? 'personal' : 'kept', ...files.map(({ uid, gid }) => `${uid}:${gid}`)].join(' '),
      expected,
    )
  })
