/** Which migrations restored data lacks. The next deployment runs exactly those again. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  DataOrigin,
  Release,
  ReleaseContent,
  ReleaseState,
  StepKind,
  StepState,
} from '../../../../proto/gen/objects.ts'
import type { DeepPartial, ReleaseService, Volume } from '../../../../proto/gen/objects.ts'
import { isUndone, listMissingRuns } from '../../../../src/manager/volumes/migrations.ts'
import { storeWith, volume } from './world.ts'

const RUN = { name: 'migrate', release: 2, startedAtMs: 100, completed: true }
const STEP = { kind: StepKind.JOB, name: RUN.name, state: StepState.DONE, startedAtMs: RUN.startedAtMs }
const RESTORED = { stack: 'shop', restoredAtMs: 200 }

interface History {
  readonly data?: Volume
  /** Changes to release 2, which has run the migration, and to its job. */
  readonly release?: DeepPartial<Release>
  readonly job?: DeepPartial<ReleaseService>
  readonly isRolledBack?: boolean
}

async function lacksMigration({ data, release, job, isRolledBack }: History): Promise<boolean> {
  const store = await storeWith({})
  const complete = { stack: 'shop', state: ReleaseState.COMPLETE }
  const services = [{ name: RUN.name, preStartOf: 'web', ...job }]
  await store.update((view) => {
    view.create('release', Release.create({ ...complete, id: 'shop/2', number: 2, steps: [STEP], ...release }))
    view.create('releaseContent', ReleaseContent.create({ id: 'shop/2', services }))
    if (isRolledBack) view.create('release', Release.create({ ...complete, id: 'shop/3', number: 3, rollbackTo: 1 }))
  })
  const restored = data ?? volume('data@a', { migrate: [1] }, { origin: RESTORED })
  return store.view((view) => listMissingRuns(view, restored)).length > 0
}

const restoredAt = (restoredAtMs: number, migrations: readonly (typeof RUN)[] = []): Volume =>
  volume('data@a', { migrate: [1] }, { origin: { ...RESTORED, restoredAtMs, migrations } })

const HISTORIES: readonly (readonly [string, History, boolean])[] = [
  ['it is older than the migration', {}, true],
  ['it has seen only another migration', { data: restoredAt(200, [{ ...RUN, name: 'seed' }]) }, true],
  ['it is from the middle of the migration', { data: restoredAt(200, [{ ...RUN, completed: false }]) }, true],
  ['it is from after the migration', { data: restoredAt(200, [RUN]) }, false],
  ['the migration has run after the restore', { data: restoredAt(50) }, false],
  ['the migration cannot write to it', { data: volume('data@a', { web: [1] }, { origin: RESTORED }) }, false],
  ['the code was rolled back too', { isRolledBack: true }, false],
  ['the release has failed', { release: { state: ReleaseState.FAILED } }, false],
  ['the migration has failed', { release: { steps: [{ ...STEP, state: StepState.FAILED }] } }, false],
  ['no service waits for the job', { job: { preStartOf: '' } }, false],
  ['the job was a command of a user', { job: { isCommand: true } }, false],
]

for (const [when, history, expected] of HISTORIES)
  test(`restored data ${expected ? 'lacks a' : 'lacks no'} migration if ${when}`, async () => {
    assert.equal(await lacksMigration(history), expected)
  })

test('a restore does not undo a failed migration whose changes are in the restored data', () => {
  const failed = { ...RUN, completed: false }
  assert.equal(isUndone(DataOrigin.create({ ...RESTORED, migrations: [failed] }), failed), false)
})
