import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import {
  addReading,
  chooseVictim,
  findSteadyGrowth,
  NEW_HISTORY,
  planOomScores,
  toProcessScore,
  type MemoryHistory,
  type MemoryUser,
} from '../../../../src/shared/eviction/index.ts'

const MIB = 2 ** 20
const HOUR = 3_600
const DAY = 24 * HOUR

/** @param use returns the MiB at an age in seconds */
function record(seconds: number, use: (second: number) => number): MemoryHistory {
  let history = NEW_HISTORY
  for (let second = 0; second < seconds;) {
    const step = Math.ceil(Math.min(second + 1, seconds - second) / 50)
    second += step
    history = addReading(history, step * 1_000, use(second) * MIB)
  }
  return history
}

const steady = (mib: number, seconds = DAY): MemoryHistory => record(seconds, () => mib)
const arriving = (mib: number): MemoryHistory => steady(mib, 1)
/** Rises during the last `seconds`, after a steady day. */
const rising = (from: number, to: number, seconds: number): MemoryHistory =>
  record(DAY + seconds, (second) => from + ((to - from) * Math.max(0, second - DAY)) / seconds)

type Users = Readonly<Record<string, Partial<MemoryUser> & Pick<MemoryUser, 'history'>>>

function toNode(named: Users, freeMib = 1) {
  const users = Object.entries(named).map(([id, user]): MemoryUser => ({
    id,
    kind: 'stateless',
    reservedBytes: 0,
    ...user,
  }))
  const freeBytes = freeMib * MIB
  const totalBytes = users.reduce((sum, { history }) => sum + history.usedBytes, freeBytes)
  return [users, { totalBytes, freeBytes }] as const
}

/** Returns the figure by which the kernel ranks a process that has this share of the memory. */
const toBadness = (score: number | undefined, share: number): number =>
  toProcessScore(Number(score), share) + 1_000 * share

const db = { kind: 'database', history: steady(500) } as const
const web = { history: steady(300) }
const leak = { history: rising(50, 250, 20) }
const preview = { kind: 'expendable', history: steady(50) } as const

/** The expected text has the victim, the reason and the culprit. */
const CASES: readonly (readonly [string, Users, string | undefined])[] = [
  ['a full but stable node is left alone', { db, web, preview }, undefined],
  ['a preview goes before a leak', { db, leak, preview }, 'preview expendable leak'],
  [
    'a preview that is too small to help stays',
    { leak, preview: { ...preview, history: steady(1) } },
    'leak grown leak',
  ],
  [
    'a newcomer goes before a task at its daily peak',
    { old: { history: rising(200, 500, HOUR) }, fresh: { history: arriving(30) } },
    'fresh arrived fresh',
  ],
  [
    'a newcomer goes before a larger one that has stopped rising',
    { old: { history: steady(140, 5) }, fresh: { history: arriving(60) } },
    'fresh arrived fresh',
  ],
  ['a fast leak goes before a small newcomer', { leak, fresh: { history: arriving(30) } }, 'leak grown leak'],
  [
    'a newcomer with data displaces the youngest stateless task',
    { web, young: { history: steady(50, HOUR) }, db: { ...db, history: arriving(500) } },
    'young displaced db',
  ],
  [
    'a newcomer within its reservation stays',
    { web, fresh: { history: arriving(200), reservedBytes: 200 * MIB } },
    'web displaced fresh',
  ],
  [
    'a newcomer with data does not displace a database',
    { db, php: { kind: 'data', history: arriving(200) } },
    'php grown php',
  ],
  [
    'a task with data displaces nobody after its eviction',
    { web, php: { kind: 'data', history: arriving(200), followsEviction: true } },
    'php grown php',
  ],
  [
    'a leak goes before a database that has filled its buffers',
    { db: { ...db, history: rising(50, 900, HOUR) }, leak },
    'leak grown leak',
  ],
  ['a database goes if only it has grown', { web, db: { ...db, history: rising(50, 900, HOUR) } }, 'db grown db'],
  ['a plain container that leaks is left to the kernel', { db, web, leak: { ...leak, isPlain: true } }, undefined],
]

for (const [name, users, expected] of CASES)
  test(`eviction: ${name}`, () => {
    const victim = chooseVictim(...toNode(users))
    assert.equal(victim && `${victim.user.id} ${victim.reason} ${victim.culprit.id}`, expected)
    assert.equal(chooseVictim(...toNode(users, 50)), undefined)
  })

test('a leak of any speed loses against steady tasks, even if the kernel chooses among its small workers', () => {
  const kind = fc.constantFrom('stateless', 'data')
  const neighbours = fc.array(fc.record({ kind, mib: fc.integer({ min: 5, max: 1_500 }) }), { maxLength: 5 })
  const seconds = fc.constantFrom(1, 30, 600, HOUR, DAY, 20 * DAY)
  fc.assert(
    fc.property(neighbours, kind, seconds, (others, leakKind, leakSeconds) => {
      const named = others.map((other, index) => {
        const history = record(DAY, (second) => other.mib * (1 + 0.04 * Math.sin(second + index)))
        return [`steady${index}`, { kind: other.kind, history }] as const
      })
      const [users, room] = toNode({
        ...Object.fromEntries(named),
        leak: { kind: leakKind, history: rising(50, 200, leakSeconds) },
      })
      assert.equal(chooseVictim(users, room)?.user.id, 'leak')
      const scores = planOomScores(users, room)
      for (const [id, { history }] of named)
        assert.ok(toBadness(scores.get(id), history.usedBytes / room.totalBytes) < Number(scores.get('leak')))
    }),
  )
})

test('a database that has grown is not offered to the kernel, however recently and however full its node is', () => {
  for (const seconds of [5, HOUR])
    for (const freeMib of [1, 200]) {
      const scores = planOomScores(...toNode({ web, db: { ...db, history: rising(100, 500, seconds) } }, freeMib))
      assert.equal(scores.get('db'), 0)
    }
})

test('a task with data that grew an hour ago goes to the kernel after a stateless one', () => {
  const scores = planOomScores(...toNode({ web, files: { kind: 'data', history: rising(100, 500, HOUR) } }, 200))
  assert.ok(scores.get('files')! < scores.get('web')!)
})

test('a leak counts as steady growth, unlike a warm-up, a daily cycle, or a leak with room for weeks', () => {
  const grows = (history: MemoryHistory, roomMib = 500): boolean =>
    findSteadyGrowth(history, roomMib * MIB) !== undefined
  const leaking = record(6 * HOUR, (second) => 100 + (50 * second) / HOUR + (second % 20))
  assert.ok(grows(leaking))
  assert.ok(!grows(leaking, 50_000))
  assert.ok(!grows(record(6 * HOUR, (second) => Math.min(second / 10, 900))))
  for (let hours = 48; hours < 400; hours += 5)
    assert.ok(!grows(record(hours * HOUR, (second) => 300 + 200 * Math.sin((2 * Math.PI * second) / DAY))))
})

test('the small workers of a new container go to the kernel before a steady task, also while no shortage is near', () => {
  const [users, room] = toNode({ web, workers: { history: arriving(100) } }, 1_000)
  const scores = planOomScores(users, room)
  const webShare = users[0]!.history.usedBytes / room.totalBytes
  assert.ok(scores.get('workers')! > toBadness(scores.get('web'), webShare))
})

test('the workers of a leak go to the kernel before one large process, wherever the last reading has caught the leak', () => {
  const mib = (max: number) => fc.integer({ min: 5, max })
  fc.assert(
    fc.property(mib(500), mib(500), mib(2_000), (baselineMib, grownMib, freeMib) => {
      const workers = { history: rising(baselineMib, baselineMib + grownMib, 1) }
      const [users, room] = toNode({ db, web, workers }, freeMib)
      const scores = planOomScores(users, room)
      const worker = toBadness(scores.get('workers'), MIB / room.totalBytes)
      assert.ok(worker > toBadness(scores.get('web'), web.history.usedBytes / room.totalBytes))
    }),
  )
})

test('a burst that no reading has seen loses a worker before a steady task with data, whatever protects the leak', () => {
  const leaks = fc.constantFrom<Partial<MemoryUser>>({}, { kind: 'data' }, { reservedBytes: 600 * MIB })
  const kinds = fc.constantFrom('data', 'database')
  fc.assert(
    fc.property(leaks, kinds, fc.integer({ min: 5, max: 500 }), (traits, kind, leakMib) => {
      const [users, room] = toNode({ db: { ...db, kind }, leak: { ...traits, history: steady(leakMib) } }, 300)
      const scores = planOomScores(users, room)
      // A new worker inherits the adjustment of its parent.
      const worker = toProcessScore(scores.get('leak')!, MIB / room.totalBytes) + (16_000 * MIB) / room.totalBytes
      assert.ok(worker > toBadness(scores.get('db'), db.history.usedBytes / room.totalBytes))
    }),
  )
})
