import assert from 'node:assert/strict'
import { test } from 'node:test'
import { toBuildRequest, parametersOf, parseRegistryConfig } from '../../../src/api/convert/build.ts'
import { readFields, REQUESTS } from '../../../src/api/fields/index.ts'
import { Query } from '../../../src/api/route.ts'
import type { BuildRequest } from '../../../src/engine/build/contract.ts'

function read(query: string): BuildRequest {
  const { fields } = REQUESTS['POST /build']
  return toBuildRequest(
    readFields('POST /build', parametersOf(new Query(new URLSearchParams(query)), fields), 50),
    'context',
    {},
  )
}

test('every parameter of a build reaches the containers of RUN', () => {
  const ulimits = [{ Name: 'nofile', Soft: 1, Hard: 2 }]
  const query = new URLSearchParams({
    networkmode: 'none',
    shmsize: '9',
    ulimits: JSON.stringify(ulimits),
    memory: '1',
    memswap: '-1',
    cpushares: '2',
    cpuperiod: '3',
    cpuquota: '4',
    cpusetcpus: '0',
    cpusetmems: '1',
    cgroupparent: '/p',
    securityopt: '["seccomp=unconfined"]',
  })
  for (const host of ['a:1.2.3.4', 'b:1.2.3.5']) query.append('extrahosts', host)
  assert.deepEqual(read(query.toString()).container, {
    NetworkMode: 'none',
    ExtraHosts: ['a:1.2.3.4', 'b:1.2.3.5'],
    ShmSize: 9,
    Ulimits: ulimits,
    Memory: 1,
    MemorySwap: -1,
    CpuShares: 2,
    CpuPeriod: 3,
    CpuQuota: 4,
    CpusetCpus: '0',
    CpusetMems: '1',
    CgroupParent: '/p',
    SecurityOpt: ['seccomp=unconfined'],
  })
})

test('by default, containers are removed after success and kept after failure', () => {
  const kept = (query: string): readonly boolean[] => [read(query).remove, read(query).forceRemove]
  assert.deepEqual(['', 'rm=0', 'rm=1', 'rm=0&forcerm=1'].map(kept), [
    [true, false],
    [false, false],
    [true, false],
    [true, true],
  ])
})

for (const [query, message] of [
  ['buildargs=x', /invalid value for parameter "buildargs"/],
  ['buildargs=["a"]', /an object of strings is expected/],
  ['ulimits={"nofile":1}', /ulimits must be a list/],
  ['ulimits=[null]', /ulimits\[0\] must be an object/],
  ['memory=1g', /invalid value "1g" for parameter "memory": an integer is expected/],
  ['isolation=hyperv', /invalid isolation: hyperv/],
] as const)
  test(`${query} is refused`, () => assert.throws(() => read(query), message))

test('credentials are passed per registry', () => {
  assert.deepEqual(parseRegistryConfig(Buffer.from('{"r:5000":{"username":"me"}}').toString('base64url')), {
    'r:5000': { username: 'me' },
  })
  assert.throws(() => parseRegistryConfig('%%%'), /invalid X-Registry-Config/)
})
