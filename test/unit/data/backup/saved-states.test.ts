import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BackupRepository } from '../../../../proto/gen/objects.ts'
import { chooseState } from '../../../../src/data/backup/saved-states.ts'

const MINUTE_MS = 60_000
/** A volume was saved at minute 100, 200 and 300. The upload of the last one took long. */
const STATES = [101, 201, 390].map((minute) => ({ id: String(minute), timeMs: minute * MINUTE_MS }))
const backups = [100, 200, 300].map((minute) => ({ timeMs: minute * MINUTE_MS }))
const LISTS = [BackupRepository.fromPartial({ volume: {}, backups })]

for (const [minute, id, why] of [
  [100, '101', 'the first backup has no earlier state'],
  [199, '101', 'no backup lies between them'],
  [200, '201', 'it belongs to the backup of that time'],
  [350, '201', 'the next one may have the mistake that the user wants to undo'],
  [Infinity, '390', 'it is the newest'],
] as const)
  test(`minute ${minute} gets the state of minute ${id}: ${why}`, () => {
    assert.equal(chooseState(STATES, LISTS, minute * MINUTE_MS).id, id)
  })

test('a time before all backups is refused, with the oldest time that works', () => {
  assert.throws(() => chooseState(STATES, LISTS, 99 * MINUTE_MS), {
    code: 'no-backup',
    message: /from 1970-01-01T01:40/,
  })
})

test("the time of a volume's first backup gets a state that has the volume, also after a long upload", () => {
  const first = BackupRepository.fromPartial({
    volume: {},
    backups: [{ timeMs: 310 * MINUTE_MS, recordedAtMs: 389 * MINUTE_MS }],
  })
  assert.equal(chooseState(STATES, [...LISTS, first], 310 * MINUTE_MS).id, '390')
})

test('a state that was saved for a later change is not chosen for the backup of a volume', () => {
  const list = BackupRepository.fromPartial({ id: 'cluster', backups: [{ snapshotId: '201', extra: true }] })
  assert.equal(chooseState(STATES, [...LISTS, list], 200 * MINUTE_MS).id, '101')
})

test('an expired state is not chosen, because its images may be gone', () => {
  const list = BackupRepository.fromPartial({ id: 'cluster', expired: ['201'] })
  assert.equal(chooseState(STATES, [...LISTS, list], 250 * MINUTE_MS).id, '101')
})
