import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { PathMtus } from '../../../src/overlay/path-mtu.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

/** Returns the MTUs that are reported to the kernel in each of two checks, a minute apart. */
async function reported(passes: (size: number) => boolean, mtu = 1450): Promise<readonly number[]> {
  const clock = new ManualClock()
  const reports: number[] = []
  const paths = new PathMtus({
    clock,
    logger: silentLogger,
    largestEcho: async (_address, sizes) => Math.max(0, ...sizes.filter(passes)),
    reportPathMtu: (_address, value) => void reports.push(value),
  })
  const path = { gateway: '10.255.0.2', vtepAddress: '192.0.2.2', mtu, overhead: 50 }
  await paths.check(path)
  await paths.check(path)
  await clock.advance(60_000)
  await paths.check(path)
  return reports
}

test('every MTU of a path is found exactly, and reported again before the kernel forgets it', async () => {
  for (let mtu = 950; mtu < 1500; mtu += 1) assert.deepEqual(await reported((size) => size + 50 <= mtu), [mtu, mtu])
  assert.deepEqual(await reported((size) => size + 50 <= 1500, 8951), [1500, 1500])
})

test('no MTU is reported for a path that carries full packets, or that drops all echo requests', async () => {
  assert.deepEqual(await reported(() => true), [])
  assert.deepEqual(await reported(() => false), [])
})

test('the MTU is not lowered because the first large probes are lost', async () => {
  let lost = 0
  assert.deepEqual(await reported((size) => size < 1450 || (lost += 1) > 6), [])
})

test('the MTU is not lowered by an outage that begins after the first probe', async () => {
  let probes = 0
  assert.deepEqual(await reported(() => (probes += 1) === 1), [])
})
