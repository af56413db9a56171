/** Previews and the old copies of moved volumes, on a small file system that really fills up. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, test } from 'node:test'
import { Task, Volume } from '../../../proto/gen/objects.ts'
import { DiskCollection } from '../../../src/daemon/disk/collection.ts'
import { createPreviewGuard } from '../../../src/daemon/disk/previews.ts'
import { expireMovedCopies } from '../../../src/daemon/wiring/volumes.ts'
import { DiskGuard } from '../../../src/engine/build/disk-guard.ts'
import type { ContainerEngine } from '../../../src/engine/index.ts'
import { Volumes } from '../../../src/runtime/volume/index.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { diskSpaceSync } from '../../../src/shared/base/disk-reserve.ts'
import { silentLogger as logger } from '../../../src/shared/base/logger.ts'
import { STACK_LABEL } from '../../../src/shared/base/stack-labels.ts'
import type { FeatureContext } from '../../../src/worker/features/contract.ts'
import { createFaults } from '../../kit/basics.ts'
import { ManualClock } from '../../kit/manual-clock.ts'
import { jumpClock, YEAR_MS } from '../../kit/wrong-date.ts'

const MB = 1e6
const HOUR_MS = 3_600_000
const LOCAL = { name: 'local', options: {} }
const clock = systemClock({ keepAlive: false })
const { signal } = new AbortController()
let dataRoot: string
let volumes: Volumes
let collection: DiskCollection
let alerts: string[]

const measure = () => diskSpaceSync(dataRoot)
const fill = (file: string, leftBytes: number): void =>
  writeFileSync(join(dataRoot, file), Buffer.alloc(measure().freeBytes - leftBytes, 1), { flag: 'a' })

beforeEach(async () => {
  dataRoot = mkdtempSync('/tmp/essaim-shortage-')
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${100 * MB}`, 'shortage', dataRoot])
  volumes = new Volumes({ dataRoot, clock, logger, faults: createFaults() })
  await volumes.start()
  alerts = []
  const alert = async (what: string) => void alerts.push(what)
  collection = new DiskCollection(
    { alert, logger, measure, isOneDisk: () => true, settle: () => volumes.settleDeletions() },
    85,
  )
})
afterEach(async () => {
  await volumes.stop()
  execFileSync('umount', ['--lazy', dataRoot])
  rmSync(dataRoot, { recursive: true })
})

test('the build of a preview stops before space is short, while another build continues', async () => {
  const parts = { dataRoot, clock: new ManualClock(0), disk: collection }
  using preview = new DiskGuard(parts, true)
  using production = new DiskGuard(parts, false)
  fill('layer', 14.2 * MB)
  await Promise.all([preview.start(), production.start()])
  const stopped = []
  for (const leftBytes of [13_700_000, 13_200_000]) {
    fill('layer', leftBytes)
    await parts.clock.advance(50)
    stopped.push(preview.signal.aborted)
  }
  assert.deepEqual(stopped, [false, true])
  assert.equal(production.signal.aborted, false)
})

/** Gives each stack a volume and a task. The stacks whose name has a hyphen are previews. */
async function createStacks(...stacks: readonly string[]) {
  const assigned = { tasks: new Map<string, Task>(), volumes: new Map<string, Volume>() }
  for (const name of stacks) {
    const labels = { [STACK_LABEL]: name }
    const isPreview = name.includes('-')
    await volumes.cluster.create({ name, driver: LOCAL, labels })
    const { dataId } = volumes.cluster.find(name)!
    assigned.volumes.set(name, Volume.fromPartial({ id: name, dataId, labels, origin: { disposable: isPreview } }))
    const fields = { serviceId: name, isPreview, volumeIds: [name], serviceAnnotations: { name, labels } }
    assigned.tasks.set(name, Task.fromPartial(fields))
  }
  const running = new Set(stacks)
  const engine = {
    list: async () => [...running].map((Id) => ({ Id, Labels: { 'com.docker.swarm.service.id': Id } })),
    remove: async (id: string) => void running.delete(id),
  } as unknown as ContainerEngine
  const time = new ManualClock(0)
  const guard = createPreviewGuard({ clock: time }, { engine, volumes, collection, settlePool: async () => undefined })
  const feature = guard.workerFeature!({ assigned: () => assigned } as unknown as FeatureContext)
  return {
    running,
    time,
    allow: (value: boolean) => feature.received!({ $case: 'mayKill', value }, async () => true),
    start: (stack: string) => guard.volumeExtension!.beforeStart!(assigned.tasks.get(stack)!, [], signal),
  }
}

test('previews stop only if the cluster allows it, and only the one that takes the space loses its volume', async () => {
  const { running, time, allow, start } = await createStacks('shop', 'shop-small', 'shop-large')
  writeFileSync(join(dataRoot, 'volumes/shop/_data/rows'), Buffer.alloc(50 * MB, 1))
  writeFileSync(join(dataRoot, 'volumes/shop-small/_data/rows'), Buffer.alloc(5 * MB, 1))
  fill('volumes/shop-large/_data/rows', 5 * MB)
  // A leader sends false until an upgrade has finished.
  for (const value of [false, true]) {
    await collection.endShortage(['root'])
    await start('shop-large')
    assert.equal(running.size, 3)
    allow(value)
  }
  await collection.endShortage(['root'])
  assert.deepEqual([...running], ['shop'])
  assert.deepEqual(
    volumes.cluster.live().map(({ name }) => name),
    ['shop', 'shop-small'],
  )
  assert.deepEqual(alerts, ['the volumes of the preview shop-large'])
  await start('shop')
  await assert.rejects(start('shop-small'), /preview stopped/)
  await time.advance(60_000)
  await start('shop-small')
})

test('a preview loses its volume although its files are too deep to be measured', async () => {
  const { allow } = await createStacks('shop', 'shop-deep')
  allow(true)
  const bury = 'for _ in $(seq 25); do mkdir $0; cd -P $0; done; cat /dev/zero >rows || true'
  const cwd = join(dataRoot, 'volumes/shop-deep/_data')
  execFileSync('bash', ['-ec', bury, 'd'.repeat(200)], { cwd, stdio: 'ignore' })
  await collection.endShortage(['root'])
  assert.deepEqual(alerts, ['the volumes of the preview shop-deep'])
})

test('a preview keeps a volume whose deletion would not help, but stays stopped while space is short', async () => {
  const { time, allow, start } = await createStacks('shop', 'shop-small')
  allow(true)
  writeFileSync(join(dataRoot, 'volumes/shop-small/_data/rows'), 'a row')
  fill('volumes/shop/_data/rows', 0)
  await collection.endShortage(['root'])
  assert.equal(volumes.cluster.live().length, 2)
  await time.advance(HOUR_MS)
  await assert.rejects(start('shop-small'), /preview stopped/)
})

test('the old copy of a moved volume is deleted after a day, and replaced data is not', async () => {
  for (const name of ['moved', 'restored']) await volumes.cluster.create({ name, driver: LOCAL, labels: {} })
  await volumes.cluster.retire('moved', '')
  await volumes.cluster.retire('restored', 'restored.before')
  await expireMovedCopies({ volumes, collection }, clock.wallMs() + 23 * HOUR_MS)
  assert.equal(volumes.cluster.listRetired().length, 1)
  await expireMovedCopies({ volumes, collection }, clock.wallMs() + 25 * HOUR_MS)
  assert.deepEqual(volumes.cluster.listRetired(), [])
  assert.ok(volumes.exists('restored.before'))
})

test('the old copy of a volume that moved while the clock was ahead is deleted a day after the correction', async () => {
  await volumes.cluster.create({ name: 'moved', driver: LOCAL, labels: {} })
  {
    using _ahead = jumpClock(clock, YEAR_MS)
    await volumes.cluster.retire('moved', '')
  }
  await expireMovedCopies({ volumes, collection }, clock.wallMs())
  assert.equal(volumes.cluster.listRetired().length, 1)
  await expireMovedCopies({ volumes, collection }, clock.wallMs() + 25 * HOUR_MS)
  assert.deepEqual(volumes.cluster.listRetired(), [])
})
