/** A restore does not replace the files of a running database with files that its server cannot open. */
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, test } from 'node:test'
import { Volume, type DeepPartial, type VolumeOperation } from '../../../../proto/gen/objects.ts'
import { checkRestoredFiles } from '../../../../src/data/databases/restored-files.ts'
import type { LiveVolume } from '../../../../src/runtime/volume/index.ts'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import { DATABASES } from '../../../../src/shared/service-spec/databases.ts'
import type { VolumeJob } from '../../../../src/worker/volumes/index.ts'

const root = mkdtempSync(join(tmpdir(), 'restored-files-'))
after(() => rmSync(root, { recursive: true }))

/** Returns a directory with the files of this version of PostgreSQL, or an empty one for ''. */
function createFiles(version: string): string {
  const path = mkdtempSync(join(root, 'data-'))
  if (version === '') return path
  for (const file of DATABASES.find(({ kind }) => kind === 'postgres')!.files) {
    mkdirSync(dirname(join(path, file)), { recursive: true })
    writeFileSync(join(path, file), `${version}\n`)
  }
  return path
}

interface Restore {
  /** The version of the restored files. The server has version 16. */
  readonly restored: string
  readonly operation?: DeepPartial<VolumeOperation>
  readonly isMounted?: boolean
  /** The volume is restored on another node, and a service needs it. */
  readonly isElsewhere?: boolean
}

function check({ restored, operation, isMounted = true, isElsewhere = false }: Restore): Promise<void> {
  const volume = Volume.create({
    name: 'data',
    needed: isElsewhere,
    database: { kind: 'postgres', version: '16' },
    operation: { kind: { $case: 'restore', value: {} }, ...operation },
  })
  const live = isElsewhere ? undefined : ({ path: createFiles('16'), isMounted } as LiveVolume)
  const job = { volume, operation: volume.operation, staged: { path: createFiles(restored) } } as VolumeJob
  return checkRestoredFiles({ clock: systemClock(), disk: { find: () => live } }, job)
}

const RESTORES: readonly (readonly [string, Restore, boolean])[] = [
  ['a backup of its own version', { restored: '16' }, true],
  ['a backup of another version', { restored: '15' }, false],
  ['a point of another version', { restored: '15', operation: { kind: { $case: 'point', value: {} } } }, false],
  ['a backup without a database', { restored: '' }, false],
  ['another version on another node', { restored: '15', isElsewhere: true }, false],
  ['another version while it is stopped', { restored: '15', isMounted: false }, true],
  ['another version in a rollback of its server', { restored: '15', operation: { releaseId: 'shop/2' } }, true],
  ['another version in place of lost data', { restored: '15', operation: { fenced: true } }, true],
]

for (const [what, restore, isAllowed] of RESTORES)
  test(`a database ${isAllowed ? 'may get' : 'does not get'} ${what}`, async () => {
    await (isAllowed ? check(restore) : assert.rejects(check(restore), { code: 'database-version' }))
  })
