/** An error in one feature of essaimd affects no other. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createEventBus } from '../../../src/daemon/events/event-bus.ts'
import { Features } from '../../../src/daemon/features.ts'
import { collectWarnings, startParts, stopParts, type Basics, type NodePart } from '../../../src/daemon/node-part.ts'
import { failedPrecondition } from '../../../src/shared/base/errors.ts'
import { Faults } from '../../../src/shared/base/faults.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import type { FeatureContext } from '../../../src/worker/features/contract.ts'
import { expectFaults } from '../../kit/expected-faults.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

/** Has the feature `backups`, in which `work` throws until `fix` is called, and a later bystander. */
function createScene(create: (work: () => void, basics: Basics) => NodePart, error: Error = new TypeError('broken')) {
  const manual = new ManualClock()
  const faults = new Faults({ clock: manual, logger: silentLogger })
  const clock = {
    wallMs: () => manual.wallMs(),
    monotonicMs: () => manual.monotonicMs(),
    after: manual.after.bind(manual),
    every: manual.every.bind(manual),
  }
  const basics = { clock, faults, logger: silentLogger, configuration: {} as never }
  const features = new Features(basics)
  const done: string[] = []
  let isBroken = true
  const work = (): void => {
    if (isBroken) throw error
    done.push('work')
  }
  features.add('backups', (own) => create(work, own))
  features.add('bystander', () => ({
    start: () => void done.push('start'),
    stop: () => void done.push('stop'),
    warnings: () => ['a warning'],
  }))
  const parts = features.list()
  return {
    ...{ manual, basics, parts, done },
    listFaults: () => faults.list().map(({ part }) => part),
    join: () => parts[0]!.workerFeature!({ clock } as unknown as FeatureContext),
    async fix() {
      isBroken = false
      await manual.advance(10_000)
    },
  }
}

type Scene = ReturnType<typeof createScene>

const REPEATED: readonly (readonly [string, Parameters<typeof createScene>[0], (scene: Scene) => unknown])[] = [
  ['its start', (work) => ({ start: work }), () => undefined],
  ['its asynchronous start', (work) => ({ start: async () => work() }), () => undefined],
  ['a timer', (work, { clock }) => ({ start: () => void clock.after(100, work) }), () => undefined],
  ['the creation of its worker feature', (work) => ({ workerFeature: () => (work(), {}) }), ({ join }) => join()],
  [
    'the start of its worker feature',
    (work) => ({ workerFeature: () => ({ start: work }) }),
    ({ join }) => join().start?.(),
  ],
  [
    'a timer of its worker feature',
    (work) => ({ workerFeature: ({ clock }) => ({ start: () => void clock.after(100, work) }) }),
    ({ join }) => join().start?.(),
  ],
  [
    'the hook for a programmed network',
    (work) => ({ workerFeature: () => ({ programmed: async () => work() }) }),
    ({ join }) => join().programmed?.(),
  ],
]
for (const [place, create, provoke] of REPEATED)
  test(`a feature's bug in ${place} is reported, and the work is repeated until it succeeds`, async () => {
    using _ = expectFaults()
    const scene = createScene(create)
    await startParts([scene.parts])
    await provoke(scene)
    await scene.manual.advance(60_000)
    assert.deepEqual([scene.done, scene.listFaults()], [['start'], ['backups']])
    await scene.fix()
    assert.deepEqual([scene.done, scene.listFaults(), scene.manual.pending], [['start', 'work'], [], 0])
  })

test('a periodic timer that has failed is no longer a fault after it is cleared', async () => {
  using _ = expectFaults()
  const scene = createScene((work, { clock }) => {
    const timer = clock.every(100, work)
    return { start: () => void clock.after(1_000, () => timer.clear()) }
  })
  await startParts([scene.parts])
  await scene.manual.advance(500)
  assert.deepEqual(scene.listFaults(), ['backups'])
  await scene.manual.advance(500)
  assert.deepEqual([scene.listFaults(), scene.manual.pending], [[], 0])
})

test("an error of the environment in a feature's timer is a warning, and no fault", async () => {
  const scene = createScene((work, { clock }) => ({ start: () => void clock.after(100, work) }), new Error('no space'))
  await startParts([scene.parts])
  await scene.manual.advance(1_000)
  assert.deepEqual(await collectWarnings(scene.parts), ['work of the backups has failed: no space', 'a warning'])
  await scene.fix()
  assert.deepEqual(await collectWarnings(scene.parts), ['a warning'])
})

test('a feature that refuses its settings still fails the start of the daemon', async () => {
  const scene = createScene((work) => ({ start: work }), failedPrecondition('listen', 'the address is in use'))
  await assert.rejects(startParts([scene.parts]), { code: 'listen' })
})

test("a bug in a feature's warnings or in its stop leaves the other features intact", async () => {
  using _ = expectFaults()
  const scene = createScene((work) => ({ stop: work, warnings: () => (work(), []) }))
  assert.deepEqual(await collectWarnings(scene.parts), ['a warning'])
  await stopParts(scene.parts.map((part) => [part]).toReversed(), { withMachine: false })
  assert.deepEqual([scene.done, scene.listFaults()], [['stop'], ['warnings of the backups', 'stop of the backups']])
})

test("a bug in a feature's hook on assignments does not reach the worker, but one in leaving does", async () => {
  using _ = expectFaults()
  const scene = createScene((work) => ({ workerFeature: () => ({ assigned: work, leave: async () => work() }) }))
  const feature = scene.join()
  feature.assigned?.([])
  assert.deepEqual(scene.listFaults(), ['hooks of the backups'])
  await assert.rejects(feature.leave!(), TypeError)
})

test('a feature sees the configuration of a reload', () => {
  let own: Basics | undefined
  const scene = createScene((_work, basics) => ((own = basics), {}))
  scene.basics.configuration = { labels: ['new'] } as never
  assert.deepEqual(own?.configuration.labels, ['new'])
})

test('a bug in one listener of events reaches neither the others nor the sender', () => {
  using _ = expectFaults()
  const scene = createScene(() => ({}))
  const bus = createEventBus(scene.basics, { add: () => undefined, read: () => assert.fail() })
  bus.subscribe(() => assert.fail('broken'))
  bus.subscribe(({ Action }) => scene.done.push(Action))
  bus.emit('daemon', 'reload', 'id')
  assert.deepEqual([scene.done, scene.listFaults()], [['reload'], ['listeners of events']])
})
