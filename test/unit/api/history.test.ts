import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StoredUser, Volume } from '../../../proto/gen/objects.ts'
import { toVisibleEntry } from '../../../src/api/routes/monitoring/history.ts'
import { describeVolume } from '../../../src/manager/history/cluster.ts'
import type { HistoryEntry } from '../../../src/shared/api-types/history.ts'
import { STACK_LABEL } from '../../../src/shared/base/stack-labels.ts'

test('the history shows the output of a failed database upgrade to deployers, and not to viewers', () => {
  const previous = Volume.create({ name: 'shop_db', labels: { [STACK_LABEL]: 'shop' } })
  const object = Volume.create({ ...previous, failures: [{ reason: 'psql: ERROR\nDETAIL: card=4242' }] })
  const [event] = describeVolume({ kind: 'volume', type: 'update', object, previous })
  const readAs = (role: string): string => {
    const user = StoredUser.create({ spec: { role, grants: { Stacks: { values: ['shop'] } } } })
    return toVisibleEntry(user, event as HistoryEntry).Text
  }
  assert.match(readAs('deployer'), /card=4242/)
  assert.equal(readAs('viewer'), 'An operation on the volume shop_db failed')
})
