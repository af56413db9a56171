import assert from 'node:assert/strict'
import { test } from 'node:test'
import { UserNamespaces, type IdRange, type NamespaceUser } from '../../../../src/runtime/userns/index.ts'
import { chooseStackIds } from '../../../../src/runtime/userns/stack-ids.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { RetryList } from '../../../../src/shared/base/retry-list.ts'
import { createFaults } from '../../../kit/basics.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

test('768 stacks get different ids below those of helpers, and the next one gets an error', () => {
  const taken: IdRange[] = []
  for (let index = 0; index < 768; index += 1) taken.push(chooseStackIds(`stack-${index}`, taken))
  assert.equal(new Set(taken.map(({ first }) => first)).size, 768)
  assert.ok(taken.every(({ first, count }) => first % count === 0 && first >= 2 ** 30 && first + count <= 0x7000_0000))
  assert.throws(() => chooseStackIds('more', taken), { code: 'no-free-ids' })
})

test('a stack does not get a range in which one id belongs to a user of the machine', () => {
  const usual = chooseStackIds('shop', [])
  const end = usual.first + usual.count
  assert.notDeepEqual(chooseStackIds('shop', [{ first: end - 1, count: 1 }]), usual)
  assert.deepEqual(chooseStackIds('shop', [{ first: end, count: 1 }]), usual)
})

const retries = new RetryList({ clock: new ManualClock(), logger: silentLogger, faults: createFaults() }, 'engine')
const createNamespaces = (listUsers: () => readonly NamespaceUser[]): UserNamespaces =>
  new UserNamespaces({ dataRoot: '', execRoot: '', maySetLimits: true, sharedIds: undefined, listUsers, retries })

test('after a restart, a stack keeps the ids of its running containers, and no other stack gets them', () => {
  const ids = chooseStackIds('shop', [])
  const namespaces = createNamespaces(() => [{ stack: 'bank', ids }])
  assert.notDeepEqual(namespaces.idsOf('shop')?.uids, ids)
  assert.deepEqual(namespaces.idsOf('bank')?.uids, ids)
})

test('the ids of removed previews are used again, but not those of a stack with a stopped container', () => {
  const namespaces = createNamespaces(() => [{ stack: 'shop', ids: undefined }])
  const kept = namespaces.idsOf('shop')
  for (let index = 0; index < 3_000; index += 1) assert.notDeepEqual(namespaces.idsOf(`preview-${index}`), kept)
})
