import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { OciResources } from '../../../../src/runtime/oci/runtime-spec.ts'
import { version1Writes, version2Writes, type LimitWrite } from '../../../../src/runtime/spec/index.ts'

const texts = (writes: readonly LimitWrite[]): readonly string[] =>
  writes.map(({ controller, file, value }) => `${controller} ${file}=${value}`)

const CASES: readonly (readonly [string, OciResources, readonly string[], readonly string[]])[] = [
  ['nothing', {}, [], []],
  [
    'memory with swap',
    { memory: { limit: 100, swap: 300 } },
    ['memory memory.limit_in_bytes=100', 'memory memory.memsw.limit_in_bytes=300'],
    ['memory memory.max=100', 'memory memory.swap.max=200'],
  ],
  [
    'memory without swap',
    { memory: { limit: 100, swap: 100 } },
    ['memory memory.limit_in_bytes=100', 'memory memory.memsw.limit_in_bytes=100'],
    ['memory memory.max=100', 'memory memory.swap.max=0'],
  ],
  [
    'swap without limit',
    { memory: { limit: 100, swap: -1 } },
    ['memory memory.limit_in_bytes=100', 'memory memory.memsw.limit_in_bytes=-1'],
    ['memory memory.max=100', 'memory memory.swap.max=max'],
  ],
  [
    'a reservation',
    { memory: { reservation: 50 } },
    ['memory memory.soft_limit_in_bytes=50'],
    ['memory memory.low=50'],
  ],
  [
    'a quota',
    { cpu: { quota: 5000, period: 10_000 } },
    ['cpu cpu.cfs_period_us=10000', 'cpu cpu.cfs_quota_us=5000'],
    ['cpu cpu.max=5000 10000'],
  ],
  ['a quota alone', { cpu: { quota: 5000 } }, ['cpu cpu.cfs_quota_us=5000'], ['cpu cpu.max=5000 100000']],
  ['no quota', { cpu: { quota: -1 } }, ['cpu cpu.cfs_quota_us=-1'], ['cpu cpu.max=max 100000']],
  ['the least shares', { cpu: { shares: 2 } }, ['cpu cpu.shares=2'], ['cpu cpu.weight=1']],
  ['the usual shares', { cpu: { shares: 1024 } }, ['cpu cpu.shares=1024'], ['cpu cpu.weight=39']],
  ['the most shares', { cpu: { shares: 262_144 } }, ['cpu cpu.shares=262144'], ['cpu cpu.weight=10000']],
  [
    'sets',
    { cpu: { cpus: '0-1', mems: '0' } },
    ['cpuset cpuset.cpus=0-1', 'cpuset cpuset.mems=0'],
    ['cpuset cpuset.cpus=0-1', 'cpuset cpuset.mems=0'],
  ],
  ['processes', { pids: { limit: 7 } }, ['pids pids.max=7'], ['pids pids.max=7']],
  ['the least weight', { blockIO: { weight: 10 } }, ['blkio blkio.weight=10'], ['io io.weight=default 1']],
  ['the most weight', { blockIO: { weight: 1000 } }, ['blkio blkio.weight=1000'], ['io io.weight=default 10000']],
]

for (const [name, resources, version1, version2] of CASES) {
  test(`${name}: written for either version`, () => {
    assert.deepEqual(texts(version1Writes(resources, false, 1000)), version1)
    assert.deepEqual(texts(version2Writes(resources, false, 'io.weight')), version2)
  })
}

test('limits that grow are raised from the outer to the inner', () => {
  assert.deepEqual(texts(version1Writes({ memory: { limit: 200, swap: 400 } }, false, 100)), [
    'memory memory.memsw.limit_in_bytes=400',
    'memory memory.limit_in_bytes=200',
  ])
})

test('a container without a limit of processes gets "max"', () => {
  assert.deepEqual(texts(version1Writes({}, true, 0)), ['pids pids.max=max'])
  assert.deepEqual(texts(version2Writes({}, true, 'io.weight')), ['pids pids.max=max'])
})

test('bfq takes the weights of version 1 as they are', () => {
  assert.deepEqual(texts(version2Writes({ blockIO: { weight: 500 } }, false, 'io.bfq.weight')), [
    'io io.bfq.weight=500',
  ])
})
