/** Who loses a process when a node's memory runs out. Sizes are in MiB, and times in seconds. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import {
  addReading,
  chooseProcess,
  chooseVictim,
  computeBaseline,
  findCulprit,
  findSteadyGrowth,
  NEW_HISTORY,
  recordServices,
  type MemoryHistory,
  type MemoryUser,
  type ServiceHistories,
} from '../../../../src/shared/memory/index.ts'

const MIB = 2 ** 20
const MINUTE = 60
const HOUR = 3_600
const DAY = 24 * HOUR
const NODE_MIB = 1_600

/** Returns its use so many seconds before the shortage, or undefined if it did not run. */
type Use = (ago: number) => number | undefined
type Task = Partial<MemoryUser> & { readonly use: Use }
/** By a name such as `web` or `web.2`, which begins with that of the service. */
type Tasks = Readonly<Record<string, Task>>

const steady = (mib: number): Task => ({ use: () => mib })
const rising = (from: number, to: number, seconds: number): Task => ({
  use: (ago) => to - (to - from) * Math.min(1, ago / seconds),
})
const since = (seconds: number, task: Task): Task => ({
  ...task,
  use: (ago) => (ago <= seconds ? task.use(ago) : undefined),
})
const until = (seconds: number, task: Task): Task => ({ use: (ago) => (ago > seconds ? task.use(ago) : undefined) })

/** Reads the tasks as a node would, and more often as the shortage comes closer. */
function observe(tasks: Tasks, seconds: number) {
  let users: readonly MemoryUser[] = []
  let services: ServiceHistories = new Map()
  for (let ago = seconds, step = 0; ago >= 0; step = Math.ceil(ago / 50) || 1, ago -= step) {
    users = Object.entries(tasks).flatMap(([id, { use, ...traits }]) => {
      const mib = use(ago)
      if (mib === undefined) return []
      const known = users.find((user) => user.id === id)?.history
      const history = addReading(known ?? NEW_HISTORY, known ? step * 1_000 : 0, mib * MIB)
      const service = id.replace(/\..*/, '')
      return { id, service, isExpendable: false, reservedBytes: 0, history, ...traits }
    })
    services = recordServices(services, users, step * 1_000)
  }
  return [users, services] as const
}

const toRoom = (freeMib: number) => ({ totalBytes: NODE_MIB * MIB, freeBytes: freeMib * MIB })

function decide(tasks: Tasks, seconds = 3 * DAY): string {
  const victim = chooseVictim(...observe(tasks, seconds), toRoom(1))
  return victim ? `${victim.user.id} ${victim.reason}` : 'the kernel'
}

const db = steady(850)
const burst = rising(50, 650, 1)
const preview = { ...steady(20), isExpendable: true }

const CASES: readonly (readonly [string, Tasks, string, seconds?: number])[] = [
  ['a burst goes before a larger steady database', { db, php: burst }, 'php grown'],
  [
    'a database whose query fills the node goes before its neighbours',
    { db: rising(150, 1_300, 5), web: rising(200, 260, 5) },
    'db grown',
  ],
  ['a preview goes before a burst', { db, php: burst, preview }, 'preview expendable'],
  [
    'the largest build or preview goes first',
    { preview, build: { ...steady(90), isExpendable: true } },
    'build expendable',
  ],
  ['a full but stable node is left to the kernel', { db, web: steady(740) }, 'the kernel'],
  [
    'small changes are left to the kernel',
    { db: rising(800, 900, 5), web: rising(600, 690, 5), tiny: rising(2, 9, 5) },
    'the kernel',
  ],
  ['a small service that has doubled goes', { db, web: steady(650), worker: rising(30, 90, 5) }, 'worker grown'],
  [
    'a small database that has doubled does not go in place of services that have grown more',
    { db: rising(35, 75, 5), web: rising(610, 760, 5), worker: rising(610, 760, 5) },
    'the kernel',
  ],
  ...[30, 50 * MINUTE].map(
    (age) =>
      [
        `a worker that is ${age} s old goes before a database that has grown by 40 MiB`,
        { db: rising(660, 700, 2), worker: since(age, steady(890)) },
        'worker grown',
      ] as const,
  ),
  ['after two hours, a worker is no longer new', { php: burst, worker: since(2 * HOUR, steady(890)) }, 'php grown'],
  ['services that have started together are not new to each other', { db, php: burst }, 'php grown', 30],
  [
    'a server that has leaked 15 MiB a day for a month goes before a database that has grown by 40 MiB',
    { db: rising(800, 840, 2), server: rising(300, 750, 30 * DAY) },
    'server grown',
    30 * DAY,
  ],
  ['a replaced task keeps its baseline', { 'db.1': until(15, db), 'db.2': since(10, db), php: burst }, 'php grown'],
  [
    'a task that bursts just after its restart has grown, and has not arrived',
    { db, 'web.1': until(15, steady(50)), 'web.2': since(10, burst) },
    'web.2 grown',
  ],
  [
    'a task that has arrived with its volume keeps its baseline',
    { db: { ...since(MINUTE, db), normalBytes: 850 * MIB }, php: burst },
    'php grown',
  ],
  [
    'a small task of a lost node goes before healthy ones',
    { db, web: steady(700), api: since(2, steady(45)) },
    'api arrived',
  ],
  [
    'a task of a lost node goes before a larger service that is new',
    { db, web: since(10 * MINUTE, steady(600)), api: since(2, steady(140)) },
    'api arrived',
  ],
  ['a burst goes before a smaller task that is starting', { db, php: burst, api: since(2, steady(90)) }, 'php grown'],
  [
    'an additional replica goes before its larger sibling',
    { db, 'web.1': steady(500), 'web.2': since(2, steady(240)) },
    'web.2 arrived',
  ],
  [
    'a replica that returns after an hour has arrived, although the baseline still includes it',
    { db, 'web.1': steady(300), 'web.2': until(HOUR, steady(300)), 'web.3': since(2, steady(100)) },
    'web.3 arrived',
  ],
  [
    'a replica that bursts goes before its new sibling',
    { db, 'web.1': burst, 'web.2': since(2, steady(50)) },
    'web.1 grown',
  ],
  [
    'replicas that leak together count as one service',
    { db, 'web.1': rising(250, 350, HOUR), 'web.2': rising(250, 360, HOUR) },
    'web.2 grown',
  ],
  [
    'a job that runs for a minute in each ten has grown by all it uses',
    { web: rising(600, 800, HOUR), job: { use: (ago) => (ago % 600 < 60 ? 790 : undefined) } },
    'job grown',
    2 * HOUR,
  ],
  [
    'use within a reservation is not growth',
    { db: { ...rising(100, 900, 5), reservedBytes: 900 * MIB }, web: steady(690) },
    'the kernel',
  ],
  [
    'a container with a negative OOM score, which counts as a reservation without limit, is never chosen',
    { db: { ...rising(100, 900, 5), reservedBytes: Infinity }, web: steady(690) },
    'the kernel',
  ],
  [
    'a replica within its reservation is never chosen, although it has grown more than its sibling',
    { 'web.1': { ...rising(100, 900, 5), reservedBytes: 900 * MIB }, 'web.2': rising(100, 690, 5) },
    'web.2 grown',
  ],
  [
    'use above a reservation is growth',
    { db: { ...rising(100, 900, 5), reservedBytes: 600 * MIB }, web: steady(690) },
    'db grown',
  ],
]

for (const [name, tasks, expected, seconds] of CASES) test(name, () => assert.equal(decide(tasks, seconds), expected))

test('nothing is killed while memory is free, and the scores point at a culprit only if no burst can overtake it', () => {
  const node = observe({ db, web: rising(100, 400, HOUR), preview }, DAY)
  assert.equal(chooseVictim(...node, toRoom(100)), undefined)
  assert.equal(findCulprit(...node, toRoom(250))?.user.id, 'web')
  assert.equal(findCulprit(...node, toRoom(350)), undefined)
})

test('a preview goes early if a burst will be faster than the next check, but production does not', () => {
  const room = toRoom(100)
  assert.equal(chooseVictim(...observe({ db, burst, preview }, DAY), room, 90 * MIB)?.user.id, 'preview')
  assert.equal(chooseVictim(...observe({ db, burst, preview }, DAY), room, 20 * MIB), undefined)
  assert.equal(chooseVictim(...observe({ db, burst }, DAY), room, 90 * MIB), undefined)
})

test('the scores point at an additional task that will not fit before it has used anything, but not at a replacement', () => {
  const starting = { ...since(0, steady(0)), expectedBytes: 140 * MIB }
  const blame = (tasks: Tasks, freeMib: number) => findCulprit(...observe(tasks, DAY), toRoom(freeMib))?.user.id
  assert.deepEqual([blame({ db, api: starting }, 120), blame({ db, api: starting }, 300)], ['api', undefined])
  assert.equal(blame({ db, 'api.1': until(5, steady(10)), 'api.2': starting }, 120), undefined)
})

test('steady services survive a neighbour that grows by a fifth of the node, at any size and speed', async () => {
  const mib = fc.integer({ min: 1, max: 1_000 })
  const growth = fc.integer({ min: NODE_MIB / 5, max: NODE_MIB })
  await fc.assert(
    fc.property(
      fc.array(mib, { maxLength: 4 }),
      mib,
      growth,
      fc.integer({ min: 1, max: DAY }),
      (sizes, from, by, seconds) => {
        const others = Object.fromEntries(sizes.map((size, index) => [`steady${index}`, steady(size)]))
        assert.equal(decide({ ...others, leak: rising(from, from + by, seconds) }), 'leak grown')
      },
    ),
    { numRuns: 30 },
  )
})

test('no service is chosen while another one has grown more', async () => {
  const service = fc.record({ from: fc.integer({ min: 1, max: 400 }), by: fc.integer({ min: 0, max: 200 }) })
  await fc.assert(
    fc.property(fc.array(service, { minLength: 2, maxLength: 4 }), (services) => {
      const tasks = Object.fromEntries(services.map(({ from, by }, index) => [index, rising(from, from + by, 5)]))
      const victim = chooseVictim(...observe(tasks, MINUTE), toRoom(1))
      if (victim) assert.equal(services[Number(victim.user.id)]?.by, Math.max(...services.map(({ by }) => by)))
    }),
  )
})

test('the largest process goes, and the youngest among those of about equal size', () => {
  const choose = (...sizes: readonly number[]): number | undefined =>
    chooseProcess(sizes.map((bytes, index) => ({ pid: 9 - index, name: '', bytes, startTicks: index })))?.startTicks
  assert.deepEqual([choose(50, 900, 50), choose(856, 830, 5), choose(856, 500), choose()], [1, 1, 0, undefined])
})

/** @param use returns the MiB at a second */
function record(seconds: number, use: (second: number) => number, step = MINUTE): MemoryHistory {
  let history = NEW_HISTORY
  for (let second = step; second <= seconds; second += step)
    history = addReading(history, step * 1_000, use(second) * MIB)
  return history
}

test('a leak counts as steady growth, unlike a warm-up, a daily cycle, or a leak with room for weeks', () => {
  const grows = (history: MemoryHistory, roomMib = 500): boolean =>
    findSteadyGrowth(history, roomMib * MIB) !== undefined
  const leaking = record(6 * HOUR, (second) => 100 + (50 * second) / HOUR + (second % 23))
  assert.ok(grows(leaking))
  assert.ok(!grows(leaking, 50_000))
  assert.ok(!grows(record(6 * HOUR, (second) => Math.min(second / 10, 900))))
  for (let hours = 48; hours < 1_500; hours += 37)
    assert.ok(!grows(record(hours * HOUR, (second) => 300 + 200 * Math.sin((2 * Math.PI * second) / DAY))))
})

test('steady growth needs 20 minutes and more than noise, ignores spikes, and says how much it was', () => {
  const findGrowth = (history: MemoryHistory) => findSteadyGrowth(history, MIB)
  assert.equal(findGrowth(record(10 * MINUTE, (second) => second)), undefined)
  assert.equal(findGrowth(record(6 * HOUR, (second) => 100 + second / HOUR)), undefined)
  const { stepMs } = record(6 * HOUR, () => 0)
  const isSpike = (second: number): boolean => Math.floor((second * 1_000) / stepMs) % 3 === 0
  assert.equal(findGrowth(record(6 * HOUR, (second) => (isSpike(second) ? second : 100))), undefined)
  const { grownBytes = 0, durationMs = 0 } = findGrowth(record(6 * HOUR, (second) => second / MINUTE)) ?? {}
  assert.ok(Math.abs(grownBytes / MIB - durationMs / 60_000) <= 1)
})

test('a container that rises is starting for five minutes, and one that is level for 20 s', () => {
  const settled = [4 * MINUTE, 5 * MINUTE].map((seconds) => record(seconds, (second) => second, 1).isSettled)
  assert.deepEqual(settled, [false, true])
  assert.deepEqual(
    [19, 20].map((seconds) => record(seconds, () => 100, 1).isSettled),
    [false, true],
  )
})

test('a baseline forgets what was more than two months ago', () => {
  assert.equal(computeBaseline(record(400 * DAY, (second) => (second < 340 * DAY ? 100 : 300), HOUR)), 300 * MIB)
})

test('a service without tasks keeps its baseline for two minutes, unless it had never settled', () => {
  const remembers = (ranSeconds: number, absentSeconds: number): boolean =>
    observe({ web: until(absentSeconds, steady(100)) }, ranSeconds + absentSeconds)[1].has('web')
  assert.deepEqual([remembers(HOUR, MINUTE), remembers(HOUR, 3 * MINUTE), remembers(5, MINUTE)], [true, false, false])
})

test('a starting service keeps its history, and the time without tasks adds up', () => {
  const [users, services] = observe({ web: steady(100) }, 10)
  assert.equal(recordServices(services, users, 1_000).get('web')?.history.ageMs, 11_000)
  const [, settled] = observe({ web: steady(100) }, HOUR)
  const afterMinutes = (count: number): ServiceHistories =>
    count === 0 ? settled : recordServices(afterMinutes(count - 1), [], 60_000)
  assert.deepEqual(
    [1, 2].map((minutes) => afterMinutes(minutes).has('web')),
    [true, false],
  )
})

test('a burst in the middle of a history is not its baseline', () => {
  const use = (second: number): number => (Math.abs(second - 3 * HOUR) < HOUR ? 900 : 100)
  assert.equal(computeBaseline(record(6 * HOUR, use)), 100 * MIB)
})
