import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import path from 'node:path'
import { afterEach, beforeEach, describe, test } from 'node:test'
import { systemRandom } from '../../../src/shared/base/ids.ts'
import { newRaftKey, readRaftKeys, writeRaftKeys } from '../../../src/daemon/manager/raft-key-file.ts'
import { writeMemberRecord, type ManagerConfiguration } from '../../../src/daemon/manager/configuration.ts'
import { GroupEntry, type EntryComponents } from '../../../src/daemon/manager/group-entry.ts'
import { ManagerSecrets, type SecretsComponents } from '../../../src/daemon/manager/secrets.ts'
import { newUnlockKey } from '../../../src/manager/ca/index.ts'

describe('the keys of the log on disk', () => {
  const first = newUnlockKey(systemRandom)
  const second = newUnlockKey(systemRandom)
  const keys = { current: newRaftKey() }
  let dir = ''
  const text = (): string => readFileSync(path.join(dir, 'raft-keys.json'), 'utf8')
  const plain = Buffer.from(keys.current).toString('base64')
  beforeEach(() => {
    dir = mkdtempSync(path.join(tmpdir(), 'essaim-keys-'))
  })
  afterEach(() => rmSync(dir, { recursive: true }))

  test('a new manager has no keys for its Raft log', async () => assert.equal(await readRaftKeys(dir), undefined))

  test('a member without keys is told to take the state from its peers, and not to leave the swarm', async () => {
    await writeMemberRecord(dir, { raftId: 2, recoveredAtMs: 0 })
    const configuration = { stateDir: dir, start: { kind: 'join' } } as ManagerConfiguration
    const options = { configuration, certificatesDir: dir, forceNewCluster: false }
    const secrets = new ManagerSecrets({} as SecretsComponents, { stateDir: dir, certificatesDir: dir })
    const entry = new GroupEntry({ secrets } as EntryComponents, options, new AbortController().signal)
    await assert.rejects(entry.prepare(), { code: 'raft-keys-missing', hint: /"essaim node demote"/ })
  })

  test('the keys of the Raft log are read back unchanged, and only root can read them', async () => {
    await writeRaftKeys(dir, { ...keys, previous: newRaftKey() }, '')
    assert.equal(statSync(path.join(dir, 'raft-keys.json')).mode & 0o077, 0)
    const found = await readRaftKeys(dir)
    assert.deepEqual(found?.keys.current, keys.current)
    assert.equal(found.keys.previous?.length, 32)
  })

  test('the keys of the Raft log are encrypted, and open only with the right unlock key', async () => {
    await writeRaftKeys(dir, keys, first)
    assert.equal(text().includes(plain), false)
    assert.deepEqual(await readRaftKeys(dir, first), { keys, changing: false })
    for (const wrong of [undefined, '', second])
      await assert.rejects(readRaftKeys(dir, wrong), { code: 'swarm-locked' })
  })

  const changes: readonly (readonly [string, string, string])[] = [
    ['is turned on', '', first],
    ['is rotated', first, second],
    ['is turned off', first, ''],
  ]
  for (const [what, before, after] of changes) {
    test(`while the unlock key ${what}, a crash leaves a file that opens with either`, async () => {
      await writeRaftKeys(dir, keys, before, after)
      for (const key of [before, after]) assert.deepEqual(await readRaftKeys(dir, key), { keys, changing: true })
      await writeRaftKeys(dir, keys, after)
      assert.deepEqual(await readRaftKeys(dir, after), { keys, changing: false })
      if (after !== '') assert.equal(text().includes(plain), false)
      if (after !== '') await assert.rejects(readRaftKeys(dir, before), { code: 'swarm-locked' })
    })
  }
})
