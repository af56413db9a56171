import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { hasCode } from '../../../../src/shared/base/errors.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import type { Entry } from '../../../../src/manager/raft/core/index.ts'
import { openRaftLog, SnapshotReader, SnapshotWriter, type OpenedLog } from '../../../../src/manager/raft/log/index.ts'
import { decodeGroup, encodeGroup } from '../../../../src/manager/raft/log/groups.ts'
import { decodeHeader, encodeHeader, HEADER_BYTES } from '../../../../src/manager/raft/log/records.ts'
import { SimClock } from '../../../sim/clock.ts'
import { SimDisk } from '../../../sim/disk.ts'

const KEYS = { current: new Uint8Array(32).fill(1) }

const entry = (index: number, term = 1, text = `entry ${index}`): Entry => ({
  index,
  term,
  type: 'normal',
  data: new TextEncoder().encode(text),
})
const state = (term: number, commit = 0) => ({ term, vote: 1, commit, catchingUp: false })

const PLAIN = { noNullPrototype: true } as const

class Bench {
  readonly clock: SimClock
  readonly disk: SimDisk
  readonly random = seededRandom(5)

  constructor(copyOf?: Bench) {
    this.clock = copyOf?.clock ?? new SimClock()
    this.disk = copyOf?.disk.clone() ?? new SimDisk({ clock: this.clock, random: seededRandom(9), latencyMs: () => 0 })
  }

  async run<T>(promise: Promise<T>): Promise<T> {
    let settled = false
    promise.then(
      () => (settled = true),
      () => (settled = true),
    )
    await this.clock.runUntil(() => settled, 60_000)
    return promise
  }

  open(segmentBytes = 2048, keys = KEYS): Promise<OpenedLog> {
    return this.run(
      openRaftLog({
        disk: this.disk.mount(),
        keys,
        random: this.random,
        clock: this.clock,
        segmentBytes,
        onFull: () => undefined,
        onFatal: (error) => assert.fail(error as Error),
      }),
    )
  }
}

async function written(): Promise<Bench> {
  const bench = new Bench()
  const { store } = await bench.open()
  for (let index = 1; index <= 6; index += 1) {
    await bench.run(store.write({ hardState: state(1, index - 1), entries: [entry(index)] }))
  }
  return bench
}

test('entries are read back, and later writes replace earlier ones', async () => {
  const bench = new Bench()
  const { store } = await bench.open()
  await bench.run(store.write({ hardState: state(1), entries: [entry(1), entry(2), entry(3)] }))
  await bench.run(store.write({ hardState: state(2, 1), entries: [entry(2, 2, 'other')] }))
  bench.disk.kill()
  const { initial } = await bench.open()
  assert.deepEqual(initial?.entries, [entry(1), entry(2, 2, 'other')])
  assert.deepEqual(initial.hardState, state(2, 1))
})

test('the log goes over many segments, and survives many restarts', async () => {
  const bench = new Bench()
  let index = 0
  for (let life = 0; life < 4; life += 1) {
    const { store, initial } = await bench.open(1024)
    assert.equal(initial?.entries.length ?? 0, index)
    for (let n = 0; n < 30; n += 1) {
      index += 1
      await bench.run(store.write({ hardState: state(1), entries: [entry(index)] }))
    }
    bench.disk.kill()
  }
  assert.ok(bench.disk.names().length > 8)
})

test('compaction removes whole segments below the snapshot and nothing else', async () => {
  const bench = new Bench()
  const { store } = await bench.open(1024)
  for (let index = 1; index <= 60; index += 1)
    await bench.run(store.write({ hardState: state(1, index), entries: [entry(index)] }))
  const before = bench.disk.names().length
  const meta = { index: 40, term: 1, members: [] }
  const writer = await bench.run(SnapshotWriter.create(bench.disk.mount(), KEYS.current, bench.random, meta, 'test'))
  await bench.run(writer.finish())
  await bench.run(store.compact(40))
  assert.ok(bench.disk.names().length < before)
  bench.disk.kill()
  const { initial } = await bench.open(1024)
  assert.deepEqual(
    initial?.entries.map((item) => item.index),
    Array.from({ length: 20 }, (_, at) => 41 + at),
  )
})

test('every flipped byte of a log is noticed: the start is refused, or a cut tail is reported', async () => {
  const bench = await written()
  bench.disk.kill()
  const name = bench.disk.names().find((file) => file.startsWith('log-'))
  assert.ok(name)
  const size = bench.disk.bytes(name).length
  let refused = 0
  let cut = 0
  for (let offset = 0; offset < size; offset += 1) {
    const corrupt = new Bench(bench)
    corrupt.disk.flip(name, offset)
    try {
      const { cut: found, initial } = await corrupt.open()
      assert.ok(found, `byte ${offset} was flipped and nobody noticed`)
      assert.equal(initial?.hardState.catchingUp, true)
      cut += 1
    } catch (error) {
      assert.ok(hasCode(error, 'raft-log-corrupt'), `byte ${offset}: ${String(error)}`)
      assert.equal(error.facts.file, name)
      assert.match(error.hint ?? '', /essaim node promote/)
      refused += 1
    }
  }
  assert.ok(refused > HEADER_BYTES && cut > 0)
})

test('every flipped byte of a snapshot is noticed', async () => {
  const bench = new Bench()
  const disk = bench.disk.mount()
  const meta = { index: 7, term: 2, members: [{ raftId: 1, nodeId: 'n', address: 'a:1', raftPort: 2, learner: false }] }
  const writer = await bench.run(SnapshotWriter.create(disk, KEYS.current, bench.random, meta, 'test'))
  await bench.run(writer.write(new TextEncoder().encode('some state')))
  await bench.run(writer.write(new TextEncoder().encode('and more')))
  await bench.run(writer.finish())
  const name = bench.disk.names()[0] ?? ''
  const readAll = async (from: SimDisk): Promise<string> => {
    const reader = await SnapshotReader.open(from.mount(), KEYS, meta)
    assert.deepEqual(reader.meta, meta)
    const chunks: Uint8Array[] = []
    for await (const chunk of reader.chunks()) chunks.push(chunk)
    return Buffer.concat(chunks).toString()
  }
  assert.equal(await readAll(bench.disk), 'some stateand more')
  for (let offset = 0; offset < bench.disk.bytes(name).length; offset += 1) {
    const copy = bench.disk.clone()
    copy.flip(name, offset)
    await assert.rejects(readAll(copy), (error) => hasCode(error, 'raft-log-corrupt'), `byte ${offset}`)
  }
})

test('a cut tail stays known over further restarts until the member has caught up', async () => {
  const bench = await written()
  bench.disk.kill()
  const name = bench.disk.names().find((file) => file.startsWith('log-')) ?? ''
  const bytes = bench.disk.bytes(name)
  bench.disk.flip(
    name,
    bytes.findLastIndex((byte) => byte !== 0),
  )
  const first = await bench.open()
  assert.deepEqual(
    first.initial?.entries.map((item) => item.index),
    [1, 2, 3, 4, 5],
  )
  bench.disk.kill()
  const second = await bench.open()
  assert.equal(second.cut, undefined)
  assert.equal(second.initial?.hardState.catchingUp, true)
})

/** The process exited after it wrote a complete snapshot, but before it updated the log. */
async function snapshotThatTheLogMissed(bench: Bench, index: number, term: number): Promise<void> {
  const meta = { index, term, members: [] }
  const writer = await bench.run(SnapshotWriter.create(bench.disk.mount(), KEYS.current, bench.random, meta, '1'))
  await bench.run(writer.finish())
  bench.disk.kill()
}

for (const [what, index, term] of [
  ['lies beyond the end of the log', 20, 2],
  ['disagrees with the log', 4, 2],
] as const) {
  test(`entries after a received snapshot that ${what} survive restarts, even after a crash before the log recorded the snapshot`, async () => {
    const bench = await written()
    await snapshotThatTheLogMissed(bench, index, term)
    const { store, initial } = await bench.open()
    assert.deepEqual([initial?.snapshot.index, initial?.entries.length, initial?.hardState.term], [index, 0, term])
    await bench.run(store.write({ hardState: state(2, index), entries: [entry(index + 1, 2)] }))
    for (let restart = 0; restart < 2; restart += 1) {
      bench.disk.kill()
      const again = await bench.open()
      assert.deepEqual(
        again.initial?.entries.map((item) => item.index),
        [index + 1],
      )
    }
  })
}

test('a missing segment is refused', async () => {
  const bench = new Bench()
  const { store } = await bench.open(1024)
  for (let index = 1; index <= 60; index += 1)
    await bench.run(store.write({ hardState: state(1), entries: [entry(index)] }))
  bench.disk.kill()
  await bench.run(bench.disk.mount().remove(bench.disk.names()[1] ?? ''))
  await assert.rejects(bench.open(1024), (error) => hasCode(error, 'raft-log-corrupt'))
})

test('a wrong key is refused, and a previous key still works', async () => {
  const bench = await written()
  bench.disk.kill()
  const key = new Uint8Array(32).fill(2)
  await assert.rejects(bench.open(2048, { current: key }), (error) => hasCode(error, 'raft-key-wrong'))
  const keys = { current: key, previous: KEYS.current }
  const { initial } = await bench.open(2048, keys)
  assert.equal(initial?.entries.length, 6)
})

test('groups and headers survive encoding', async () => {
  const safe = fc.integer({ min: 0, max: Number.MAX_SAFE_INTEGER })
  const entries = fc.array(
    fc.record(
      {
        index: safe,
        term: safe,
        type: fc.constantFrom('normal' as const, 'membership' as const),
        data: fc.uint8Array({ maxLength: 40 }),
      },
      PLAIN,
    ),
    { maxLength: 5 },
  )
  const group = fc.record(
    {
      syncedTo: safe,
      previousEnd: fc.option(safe, { nil: undefined }),
      hardState: fc.option(fc.record({ term: safe, vote: safe, commit: safe, catchingUp: fc.boolean() }, PLAIN), {
        nil: undefined,
      }),
      base: fc.option(fc.record({ index: safe, term: safe }, PLAIN), { nil: undefined }),
      entries,
    },
    PLAIN,
  )
  await fc.assert(fc.property(group, (value) => assert.deepEqual(decodeGroup(encodeGroup(value)), value)))
  const header = fc.record({ sequence: safe, salt: fc.uint8Array({ minLength: 32, maxLength: 32 }) })
  await fc.assert(
    fc.property(header, ({ sequence, salt }) => {
      const decoded = decodeHeader('segment', encodeHeader('segment', { sequence, salt, keyId: '00112233aabbccdd' }))
      assert.equal(decoded?.sequence, sequence)
      assert.deepEqual(new Uint8Array(decoded.salt), salt)
    }),
  )
})
