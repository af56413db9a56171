import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { silentLogger, type Logger } from '../../../../src/shared/base/logger.ts'
import { CgroupLeaving } from '../../../../src/runtime/container/cgroup-leaving.ts'
import type { CgroupMove } from '../../../../src/runtime/container/cgroups.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const directory = mkdtempSync(join(tmpdir(), 'cgroup-leaving-'))
after(() => rmSync(directory, { recursive: true }))
const own = readFileSync('/proc/self/comm', 'utf8').trim()
/** Above the kernel's largest pid. */
const NOBODY = 4_194_305

function way(name: string, inside = ''): CgroupMove {
  const files = { inside: join(directory, `${name}-inside`), outside: join(directory, name) }
  writeFileSync(files.inside, inside)
  writeFileSync(files.outside, '')
  return files
}

const moved = ({ outside }: CgroupMove): string => readFileSync(outside, 'utf8')

test('processes are moved together in every hierarchy, shortly after the last start', async () => {
  const clock = new ManualClock()
  const ways = [way('pids'), way('cpuacct')]
  const leaving = new CgroupLeaving(ways, own, clock, silentLogger)
  leaving.add(process.pid)
  await clock.advance(499)
  leaving.add(process.pid)
  await clock.advance(499)
  assert.deepEqual(ways.map(moved), ['', ''])
  await clock.advance(1)
  // `flush` also waits for work in progress.
  await leaving.flush()
  assert.deepEqual(ways.map(moved), [`${process.pid}${process.pid}`, `${process.pid}${process.pid}`])
  leaving.add(process.pid)
  await clock.advance(500)
  await leaving.flush()
  assert.deepEqual(ways.map(moved), [`${process.pid}`, `${process.pid}`])
})

test('continuous starts delay a move by at most five seconds', async () => {
  const clock = new ManualClock()
  const rush = way('rush')
  const leaving = new CgroupLeaving([rush], own, clock, silentLogger)
  for (let atMs = 0; atMs < 5_000; atMs += 250) {
    leaving.add(process.pid)
    assert.equal(moved(rush), '', `after ${atMs} ms`)
    await clock.advance(250)
  }
  await leaving.flush()
  assert.equal(moved(rush), `${process.pid}`.repeat(20))
})

test('an exited process or a reused pid is not moved', async () => {
  const procs = way('procs')
  const leaving = new CgroupLeaving([procs], 'conmon', new ManualClock(), silentLogger)
  leaving.add(NOBODY)
  leaving.add(process.pid)
  await leaving.flush()
  assert.equal(moved(procs), '')
})

test('only the processes of an earlier daemon are moved out of the cgroup', async () => {
  const left = way('left', `1\n${process.pid}\n${NOBODY}\n`)
  const leaving = new CgroupLeaving([left], own, new ManualClock(), silentLogger)
  leaving.start()
  await leaving.flush()
  assert.equal(moved(left), `${process.pid}`)
})

test('a failure in one hierarchy does not affect the others', async () => {
  const procs = way('other')
  const leaving = new CgroupLeaving(
    [{ ...way('missing'), outside: join(directory, 'no/such/cgroup.procs') }, procs],
    own,
    new ManualClock(),
    silentLogger,
  )
  leaving.add(process.pid)
  await leaving.flush()
  assert.equal(moved(procs), `${process.pid}`)
})

test('a failed move is logged unless the process has exited', async () => {
  const told: string[] = []
  const logger: Logger = { ...silentLogger, warn: (facts) => told.push(JSON.stringify(facts)) }
  const leaving = new CgroupLeaving([{ ...way('full'), outside: '/dev/full' }], own, new ManualClock(), logger)
  leaving.add(NOBODY)
  leaving.add(process.pid)
  await leaving.flush()
  assert.deepEqual(told, [JSON.stringify({ pid: process.pid, reason: 'write: no space left on device' })])
})
