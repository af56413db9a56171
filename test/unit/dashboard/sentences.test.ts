import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { test } from 'node:test'
import { formatBackupResult, formatLag, formatRisk, formatSafety } from '../../../dashboard/src/pages/volumes/safety.ts'
import { formatAgo, formatImage, formatList } from '../../../dashboard/src/ui/format.ts'
import type { SwarmVolume } from '../../../src/shared/api-types/volumes.ts'
import { formatCommand } from '../../../src/shared/syntax/shell.ts'
import { formatBytes } from '../../../src/shared/base/units.ts'

test('a shell reads a command of the dashboard as the same words, whatever a name contains', () => {
  const words = ['a b', "it's", '$(id)', '`id`', 'a;id', '*', '~', '', '"', '\\', '#a', '{a,b}', 'db@node-1']
  const output = execFileSync('bash', ['-c', formatCommand(['printf', '[%s]', ...words])], { encoding: 'utf8' })
  assert.equal(output, words.map((word) => `[${word}]`).join(''))
})

test('a command of the dashboard contains no control characters that a terminal would act on', () => {
  assert.equal(formatCommand(['a\u0015id\n']), "'a?id?'")
})

test('the dashboard formats sizes, times, lists and images for people', () => {
  assert.deepEqual([0, 1536, 300 * 2 ** 20].map(formatBytes), ['0 B', '1.5 KiB', '300 MiB'])
  assert.deepEqual(
    [2_000, -60_000, 7_300_000].map((atMs) => formatAgo(atMs, 0)),
    ['just now', '1 minute ago', 'in 2 hours'],
  )
  assert.equal(formatList(['a', 'b', 'c', 'd'], 3), 'a, b and 2 more')
  assert.equal(formatImage(`web:1@sha256:${'a'.repeat(64)}`), 'web:1')
  assert.equal(formatImage(`host:5000/web@sha256:${'a'.repeat(64)}`), `host:5000/web@sha256:${'a'.repeat(12)}`)
})

function createVolume(Backup: string, Current?: boolean): SwarmVolume {
  const Copies =
    Current === undefined ? [] : [{ NodeID: '2', Node: 'two', Current, LagSeconds: -1, MayTakeOver: Current }]
  const Replication: SwarmVolume['Replication'] = { Copies, ForcedNodeID: '', LastFailover: null }
  return { Name: 'db', NodeID: '1', Node: 'one', InUse: true, Backup, Replication } as SwarmVolume
}

test('the page of a volume promises only the replicas and backups that exist', () => {
  assert.match(formatRisk(createVolume('off')), /this data is lost/)
  assert.match(formatRisk(createVolume('', false)), /replica on two is behind/)
  assert.match(formatRisk({ ...createVolume('overdue, last 3d ago'), HasBackup: true }), /restore the last backup/)
  assert.match(formatRisk(createVolume('', true)), /current replica remains on two.*no backup/)
})

test('the list of volumes does not count an overdue backup as current', () => {
  assert.equal(
    formatSafety([{ ...createVolume('5m ago'), HasCurrentBackup: true }]),
    'Every volume in use has a current backup.',
  )
  assert.equal(formatSafety([createVolume('overdue, last 3d ago')]), 'db has no current backup.')
})

test('the lag of a replica is a time if the leader knows it', () => {
  const lags = [0, 125, -1].map((LagSeconds) => formatLag({ Current: true, LagSeconds }))
  assert.deepEqual(lags, ['1 second behind', '2 minutes behind', 'within the limit'])
})

test('the backup of a volume has failed only if that volume was not saved', () => {
  const volume = { Name: 'db', Node: 'one' }
  const images = { Name: '(images)', Node: '', Error: 'no such image' }
  assert.match(
    formatBackupResult(volume, [images, { ...volume, Error: '' }]),
    /^db is backed up\. Saving the images has failed/,
  )
  assert.throws(() => formatBackupResult(volume, [images, { ...volume, Error: 'disk full' }]), /disk full/)
  assert.throws(() => formatBackupResult(volume, []), /not reported/)
})
