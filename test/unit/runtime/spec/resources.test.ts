import assert from 'node:assert/strict'
import { test } from 'node:test'
import { planResources } from '../../../../src/runtime/spec/index.ts'
import { MACHINE } from './spec-input.ts'

const disk = () => ({ type: 'b' as const, major: 8, minor: 16 })
const plan = (requested: Parameters<typeof planResources>[0], features = MACHINE.cgroups) =>
  planResources(requested, [], features, disk)

const EFFECTS: readonly (readonly [string, Parameters<typeof planResources>[0], object])[] = [
  ['memory allows as much swap again', { Memory: 100 }, { memory: { limit: 100, swap: 200 } }],
  ['no limit of swap is told as -1', { Memory: 100, MemorySwap: -1 }, { memory: { limit: 100, swap: -1 } }],
  [
    'a reservation, swappiness, TCP memory and no OOM killer',
    { MemoryReservation: 5, MemorySwappiness: 0, KernelMemoryTCP: 7, OomKillDisable: true },
    { memory: { reservation: 5, swappiness: 0, kernelTCP: 7, disableOOMKiller: true } },
  ],
  ['CPUs become a quota', { NanoCpus: 1_500_000_000 }, { cpu: { period: 100_000, quota: 150_000 } }],
  [
    'shares, period, quota, sets and real time',
    {
      CpuShares: 3,
      CpuPeriod: 1000,
      CpuQuota: 2000,
      CpusetCpus: '0',
      CpusetMems: '0',
      CpuRealtimeRuntime: 4,
      CpuRealtimePeriod: 5,
    },
    { cpu: { period: 1000, quota: 2000, shares: 3, cpus: '0', mems: '0', realtimeRuntime: 4, realtimePeriod: 5 } },
  ],
  ['a limit of processes', { PidsLimit: 9 }, { pids: { limit: 9 } }],
  ['no limit of processes', { PidsLimit: -1 }, {}],
  [
    'weights and throttles',
    {
      BlkioWeight: 10,
      BlkioWeightDevice: [{ Path: '/d', Weight: 20 }],
      BlkioDeviceReadBps: [{ Path: '/d', Rate: 1 }],
      BlkioDeviceWriteBps: [{ Path: '/d', Rate: 2 }],
      BlkioDeviceReadIOps: [{ Path: '/d', Rate: 3 }],
      BlkioDeviceWriteIOps: [{ Path: '/d', Rate: 4 }],
    },
    {
      blockIO: {
        weight: 10,
        weightDevice: [{ major: 8, minor: 16, weight: 20 }],
        throttleReadBpsDevice: [{ major: 8, minor: 16, rate: 1 }],
        throttleWriteBpsDevice: [{ major: 8, minor: 16, rate: 2 }],
        throttleReadIOPSDevice: [{ major: 8, minor: 16, rate: 3 }],
        throttleWriteIOPSDevice: [{ major: 8, minor: 16, rate: 4 }],
      },
    },
  ],
]

for (const [name, requested, expected] of EFFECTS) {
  test(name, () => {
    const { resources, warnings } = plan(requested)
    assert.deepEqual(resources, { devices: [], ...expected })
    assert.deepEqual(warnings, [])
  })
}

test('unsupported limits are dropped with a warning', () => {
  const bare = {
    ...MACHINE.cgroups,
    controllers: new Set<string>(),
    swapLimit: false,
    blkioWeight: false,
    realtime: false,
    kernelTcpMemory: false,
  }
  const { resources, warnings } = plan(
    { Memory: 100, NanoCpus: 1e9, CpusetCpus: '0', PidsLimit: 3, BlkioWeight: 10, CpuRealtimeRuntime: 4 },
    bare,
  )
  assert.deepEqual(resources, { devices: [] })
  assert.equal(warnings.length, 6)
})

test('a machine without weights still throttles', () => {
  const { resources, warnings } = plan(
    { BlkioWeight: 10, BlkioDeviceReadBps: [{ Path: '/d', Rate: 1 }] },
    { ...MACHINE.cgroups, blkioWeight: false },
  )
  assert.deepEqual(resources.blockIO, { throttleReadBpsDevice: [{ major: 8, minor: 16, rate: 1 }] })
  assert.equal(warnings.length, 1)
})
