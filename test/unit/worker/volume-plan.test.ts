import assert from 'node:assert/strict'
import { test } from 'node:test'
import { OperationPhase, Volume } from '../../../proto/gen/objects.ts'
import type { LiveVolume, StagedVolume } from '../../../src/runtime/volume/index.ts'
import {
  isUsable,
  listAbsent,
  listFound,
  listLocked,
  planDisk,
  type DiskStep,
  type VolumeView,
} from '../../../src/worker/volumes/plan.ts'

const FACTS = { sizeOf: () => -1, hasContainers: () => false, isForeign: () => false, lockFailure: () => '' }

/** Returns the view of node `a`, which owns the volume `db`. Its files have the fingerprint 7. */
function createView(stored: Parameters<typeof Volume.fromPartial>[0], onDisk: Partial<LiveVolume> = {}): VolumeView {
  const volume = Volume.fromPartial({ id: 'v', name: 'db', nodeId: 'a', dataId: 'data', ...stored })
  const live = { name: 'db', dataId: 'data', isMounted: false, generation: 0, fingerprint: 7, ...onDisk } as LiveVolume
  const disk = { live: new Map([['db', live]]), staged: [], removed: [], isInUse: () => false, fingerprint: () => 7 }
  return {
    nodeId: 'a',
    assigned: [volume],
    storeIndex: 1,
    isUnknown: () => false,
    attempt: (_, work) => work(),
    ...disk,
  }
}

test('a generation rises only for changed files, and only when the store has the one before', () => {
  assert.deepEqual(planDisk(createView({})), [])
  assert.deepEqual(planDisk(createView({}, { fingerprint: 6 })), [{ type: 'advance', name: 'db', fingerprint: 7 }])
  const ahead = createView({}, { fingerprint: 6, generation: 1 })
  assert.deepEqual(planDisk(ahead), [])
  assert.equal(listFound(ahead, FACTS)[0]?.generation, 1)
})

test('data of a lower generation is reported once, and is neither used nor locked for a move', () => {
  const view = createView({ generation: 2, operation: { id: 'move', phase: OperationPhase.STOPPING } })
  assert.deepEqual([planDisk(view), listFound(view, FACTS)], [[], []])
  assert.equal(listAbsent(view, FACTS)[0]?.lackedGeneration, 2)
  const known = createView({ generation: 2, missing: true, setBack: true })
  assert.deepEqual([listAbsent(known, FACTS), listFound(known, FACTS)], [[], []])
  assert.deepEqual(
    known.assigned.map((volume) => isUsable('a', volume, known.live.get('db'))),
    [false],
  )
})

test('an owner that cannot write the lock of a move reports why, so that the stopped tasks start again', () => {
  const view = createView({ operation: { id: 'move', nodeId: 'b', phase: OperationPhase.STOPPING } })
  const reports = (failure: string) => listLocked(view, { ...FACTS, lockFailure: () => failure })
  assert.deepEqual(reports(''), [])
  assert.deepEqual(
    reports('no space left').map(({ done, error }) => ({ done, error })),
    [{ done: false, error: 'no space left' }],
  )
})

type Stored = Parameters<typeof createView>[0]

const IN_USE = { isInUse: () => true }
const ARRIVED = { staged: [{ dataId: 'new', operationId: 'move' } as StagedVolume] }
const STOPPING = { operation: { id: 'move', nodeId: 'b', phase: OperationPhase.STOPPING } }
const PREPARING = { operation: { ...STOPPING.operation, phase: OperationPhase.PREPARING } }
const lockOf = (operationId: string, storeIndex = 1, nodeId = 'a') => ({ operationId, nodeId, storeIndex })
/** The volume has moved to node `b`, and `a` still has its former data. */
const moved = (released: boolean): Stored => ({
  nodeId: 'b',
  dataId: 'new',
  former: [{ nodeId: 'a', dataId: 'data', keepAs: '', released }],
})
const toView = (stored: Stored, more: Partial<VolumeView> = {}, onDisk: Partial<LiveVolume> = {}): VolumeView => ({
  ...createView(stored, onDisk),
  ...more,
})
const EMPTY = { live: new Map<string, LiveVolume>() }
const UNLOCK: DiskStep = { type: 'lock', name: 'db', lock: undefined }

const STEPS: readonly (readonly [string, VolumeView, DiskStep['type'] | DiskStep | undefined])[] = [
  ['a volume is removed when the store says so', toView({ removing: true }), { type: 'remove', name: 'db' }],
  ['older data is removed too', toView({ removing: true, generation: 2 }), 'remove'],
  ['a volume in use is never removed', toView({ removing: true }, IN_USE), undefined],
  ['other data of the same name is never removed', toView({ removing: true, dataId: 'other' }), undefined],
  ["another node's volume is never removed here", toView({ removing: true, nodeId: 'b' }), undefined],
  [
    'a volume whose record cannot be read is left alone',
    toView({ removing: true }, { isUnknown: () => true }),
    undefined,
  ],
  ['a volume that the store does not know is left alone', toView({}, { assigned: [] }), undefined],
  ['a new volume is created', toView({ dataId: '' }, EMPTY), 'create'],
  ['a new volume is not created over an existing one', toView({ dataId: '' }), undefined],
  ['a volume that has had data is never created again', toView({}, EMPTY), undefined],
  ['a missing volume is never created again', toView({ dataId: '', missing: true }, EMPTY), undefined],
  ['a volume that is being restored is not created', toView({ dataId: '', ...PREPARING }, EMPTY), undefined],
  [
    'data that has arrived is installed',
    toView({ dataId: 'new' }, { ...ARRIVED, ...EMPTY }),
    { type: 'install', dataId: 'new' },
  ],
  [
    'data that has arrived never overwrites a volume',
    toView({ dataId: 'new' }, ARRIVED),
    { type: 'retire', name: 'db', keepAs: 'db.displaced' },
  ],
  ['data that has arrived waits for a volume in use', toView({ dataId: 'new' }, { ...ARRIVED, ...IN_USE }), undefined],
  ['only the owner installs data', toView({ dataId: 'new', nodeId: 'b' }, { ...ARRIVED, ...EMPTY }), undefined],
  ['a copy stays during its move', toView({ nodeId: 'b', operation: { id: 'move', nodeId: 'a' } }, ARRIVED), undefined],
  [
    'a copy is discarded after its move has failed',
    toView({ nodeId: 'b' }, ARRIVED),
    { type: 'discard', dataId: 'new' },
  ],
  ['a copy is discarded if its move has another target', toView(PREPARING, ARRIVED), 'discard'],
  [
    'former data is only locked until the new owner has it',
    toView(moved(false)),
    { type: 'lock', name: 'db', lock: lockOf('') },
  ],
  ['former data stays locked', toView(moved(false), {}, { lock: lockOf('') }), undefined],
  ['former data is retired once it is released', toView(moved(true)), { type: 'retire', name: 'db', keepAs: '' }],
  [
    'a new volume with the name of former data is never retired',
    toView(moved(true), {}, { dataId: 'other' }),
    undefined,
  ],
  [
    'a removal is remembered until the store knows of it',
    toView({}, { ...EMPTY, removed: ['data', 'old'] }),
    { type: 'forget', dataId: 'old' },
  ],
  ['a volume is not locked while its move is prepared', toView(PREPARING), undefined],
  ['a volume is locked for the last copy', toView(STOPPING), { type: 'lock', name: 'db', lock: lockOf('move') }],
  ['a volume in use is never locked', toView(STOPPING, IN_USE), undefined],
  ['a volume is locked only once for a move', toView(STOPPING, {}, { lock: lockOf('move') }), undefined],
  ['the lock of an earlier move is replaced', toView(STOPPING, {}, { lock: lockOf('earlier') }), 'lock'],
  ['assignments that are no newer than a lock do not end it', toView({}, {}, { lock: lockOf('move') }), undefined],
  ['newer assignments without the move end its lock', toView({}, {}, { lock: lockOf('move', 0) }), UNLOCK],
  ['the lock of an earlier node on this disk ends', toView({}, {}, { lock: lockOf('move', 9, 'old') }), UNLOCK],
]

for (const [sentence, view, expected] of STEPS)
  test(sentence, () => {
    const steps = planDisk(view).map((step) => (typeof expected === 'string' ? step.type : step))
    assert.deepEqual(steps, expected === undefined ? [] : [expected])
  })

test('a task starts only on current data that its node owns, and that is neither held nor being removed', () => {
  const mayStart = (view: VolumeView): boolean => isUsable('a', view.assigned[0]!, view.live.get('db'))
  assert.deepEqual([toView({}), toView(PREPARING)].map(mayStart), [true, true])
  const refused = [{ nodeId: 'b' }, { dataId: 'other' }, { generation: 1 }, { removing: true }, STOPPING]
  for (const stored of refused) assert.equal(mayStart(toView(stored)), false, JSON.stringify(stored))
  assert.deepEqual([toView({}, EMPTY), toView({}, {}, { lock: lockOf('move') })].map(mayStart), [false, false])
})

test('a node reports data as absent only if the store expects it there, and does not know yet', () => {
  const listIds = (view: VolumeView, isForeign = false): string =>
    listAbsent(view, { ...FACTS, isForeign: () => isForeign })
      .map(({ dataId, removed, foreign }) => `${dataId}${removed ? ' removed' : ''}${foreign ? 'foreign' : ''}`)
      .join()
  const expectations = [
    [toView({}), ''],
    [toView({}, EMPTY), 'data'],
    [toView({}, {}, { dataId: 'other' }), 'data'],
    [toView({}, { ...EMPTY, isUnknown: () => true }), ''],
    [toView({ dataId: 'new' }, ARRIVED), ''],
    [toView({}, { ...EMPTY, ...ARRIVED }), 'data'],
    [toView({ nodeId: 'b' }, EMPTY), ''],
    [toView({ dataId: '' }, EMPTY), ''],
    [toView({ missing: true }, EMPTY), ''],
    [toView({ missing: true, setBack: true }, EMPTY), 'data'],
    [toView({ missing: true, removing: true }, EMPTY), 'data'],
    [toView({ missing: true }, { ...EMPTY, removed: ['data'] }), 'data removed'],
    [toView({ generation: 2, removing: true }), ''],
    [toView(moved(true)), ''],
    [toView(moved(true), EMPTY), 'data'],
    [toView({ former: [{ nodeId: 'b', dataId: 'old' }] }), ''],
  ] as const
  for (const [row, [view, expected]] of expectations.entries()) assert.equal(listIds(view), expected, `row ${row}`)
  assert.equal(listIds(toView({ dataId: '' }, EMPTY), true), 'foreign')
})

test('a node reports a volume if the store is wrong about it, but never former data', () => {
  const isReported = (view: VolumeView, facts = {}): boolean => listFound(view, { ...FACTS, ...facts }).length > 0
  assert.deepEqual(
    [toView({}), toView(moved(false))].map((view) => isReported(view)),
    [false, false],
  )
  const unreleased = { former: [{ nodeId: 'b', released: true }, { nodeId: 'c' }] }
  for (const stored of [{ nodeId: 'b' }, { dataId: 'other' }, { missing: true }, { hasContainers: true }, unreleased])
    assert.ok(isReported(toView(stored)), JSON.stringify(stored))
  assert.deepEqual(
    [0, 5].map((size) => isReported(toView({ sizeBytes: 5 }), { sizeOf: () => size })),
    [true, false],
  )
})

test('only the owner of the data confirms the lock of a move, and names a plain container that is in the way', () => {
  const report = (view: VolumeView, hasContainers = false): string =>
    listLocked(view, { ...FACTS, hasContainers: () => hasContainers })
      .map(({ done, error }) => (done && error === '' ? 'done' : error))
      .join()
  const locked = { lock: lockOf('move'), isMounted: true }
  assert.equal(report(toView(STOPPING, {}, locked), true), 'done')
  assert.equal(report(toView(STOPPING, {}, { lock: lockOf('earlier') })), '')
  const confirmed = { operation: { ...STOPPING.operation, done: true } }
  for (const stored of [{}, PREPARING, confirmed, { ...STOPPING, nodeId: 'b' }, { ...STOPPING, dataId: 'other' }])
    assert.equal(report(toView(stored, {}, locked)), '', JSON.stringify(stored))
  assert.match(report(toView(STOPPING, {}, { isMounted: true }), true), /belongs to no service/)
  assert.deepEqual([report(toView(STOPPING, {}, { isMounted: true })), report(toView(STOPPING), true)], ['', ''])
})
