import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MountType, ServiceSpec, type Mount } from '../../../../proto/gen/objects.ts'
import { keepMigratedData } from '../../../../src/manager/control/migrated-data.ts'
import { toAdditionLabels } from '../../../../src/shared/api-types/migration-labels.ts'

const PIN = 'node.id == n1'
const VOLUME = { type: MountType.VOLUME, source: 'shop_db-data', target: '/data' }
const LABELS = toAdditionLabels([PIN], ['shop_db-data:/data'])

function toSpec(constraints: readonly string[], mounts: readonly Partial<Mount>[], labels = {}): ServiceSpec {
  const task = { placement: { constraints }, runtime: { $case: 'container', value: { mounts } } } as const
  return ServiceSpec.fromPartial({ annotations: { name: 'shop_db', labels }, task })
}
const MIGRATED = toSpec([PIN], [VOLUME], LABELS)

test('a file that knows nothing of what a migration has added keeps it', () => {
  for (const mounts of [[], [{ type: MountType.VOLUME, target: '/data/' }]]) {
    assert.deepEqual(keepMigratedData(MIGRATED, toSpec([], mounts)), MIGRATED)
  }
})

test('what an update has removed does not come back with the next deployment', () => {
  const updated = toSpec([], [], LABELS)
  assert.deepEqual(keepMigratedData(MIGRATED, updated), updated)
  assert.deepEqual(keepMigratedData(updated, toSpec([], [])), toSpec([], []))
})

test('a file that has the additions, or its own mount in their place, stays as it is', () => {
  for (const mount of [VOLUME, { ...VOLUME, source: 'other' }, { ...VOLUME, target: '/new' }]) {
    const spec = toSpec([PIN], [mount])
    assert.deepEqual(keepMigratedData(MIGRATED, spec), spec)
  }
})
