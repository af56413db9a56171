import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ContainerCreateRequest } from '../../../src/shared/api-types/containers.ts'
import { hasCode, messageOf } from '../../../src/shared/base/errors.ts'
import { validateAppArmor, validateContainer, validateCpus } from '../../../src/engine/create/validate.ts'
import { whole } from './whole-request.ts'

const REFUSED: readonly (readonly [string, ContainerCreateRequest, RegExp])[] = [
  [
    'an unknown restart policy',
    { HostConfig: { RestartPolicy: { Name: 'sometimes', MaximumRetryCount: 0 } } },
    /unknown policy 'sometimes'/,
  ],
  [
    'a retry count without on-failure',
    { HostConfig: { RestartPolicy: { Name: 'always', MaximumRetryCount: 3 } } },
    /only be used with 'on-failure'/,
  ],
  [
    '--rm with a restart policy',
    { HostConfig: { AutoRemove: true, RestartPolicy: { Name: 'always', MaximumRetryCount: 0 } } },
    /AutoRemove/,
  ],
  ['too little memory', { HostConfig: { Memory: 1000 } }, /Minimum memory limit allowed is 6MB/],
  ['less swap than memory', { HostConfig: { Memory: 1e8, MemorySwap: 5e7 } }, /memoryswap/],
  ['swap without memory', { HostConfig: { MemorySwap: 5e7 } }, /Memory limit when using Memoryswap/],
  ['a reservation above the limit', { HostConfig: { Memory: 1e7, MemoryReservation: 2e7 } }, /reservation/],
  ['CPUs together with a quota', { HostConfig: { NanoCpus: 1e9, CpuQuota: 1000 } }, /Nano CPUs and CPU Quota/],
  ['a CPU set that is none', { HostConfig: { CpusetCpus: 'a' } }, /cpuset/],
  ['a weight out of range', { HostConfig: { BlkioWeight: 5 } }, /blkio weight/],
  ['a cgroup parent that climbs', { HostConfig: { CgroupParent: '/a/../..' } }, /cgroup parent/],
  ['an OOM score out of range', { HostConfig: { OomScoreAdj: 2000 } }, /-1000, 1000/],
  ['fields of Windows', { HostConfig: { CpuCount: 1 } }, /Windows/],
  ['another isolation', { HostConfig: { Isolation: 'hyperv' } }, /isolation/],
  ['storage options', { HostConfig: { StorageOpt: { size: '1G' } } }, /storage-opt/],
  ['another user namespace', { HostConfig: { UsernsMode: 'private' } }, /user namespace/],
  ["another container's cgroup", { HostConfig: { Cgroup: 'container:x' } }, /cgroup/],
  ['an unknown PID mode', { HostConfig: { PidMode: 'x' } }, /PID mode/],
  ['an unknown IPC mode', { HostConfig: { IpcMode: 'x' } }, /IPC mode/],
  ['an unknown UTS mode', { HostConfig: { UTSMode: 'x' } }, /UTS mode/],
  ['an unknown cgroup namespace mode', { HostConfig: { CgroupnsMode: 'x' } }, /cgroup namespace mode/],
  [
    "a hostname with the host's UTS namespace",
    { Hostname: 'a', HostConfig: { UTSMode: 'host' } },
    /hostname and the UTS mode/,
  ],
  [
    'ports with a shared network',
    { HostConfig: { NetworkMode: 'container:x', PortBindings: { '80/tcp': [] } } },
    /port publishing/,
  ],
  ["links with the host's network", { HostConfig: { NetworkMode: 'host', Links: ['a'] } }, /links/],
  ['a line for /etc/hosts without address', { HostConfig: { ExtraHosts: ['name'] } }, /add-host/],
  ['an unknown security option', { HostConfig: { SecurityOpt: ['nothing=1'] } }, /security-opt/],
  ['an AppArmor option without a profile', { HostConfig: { SecurityOpt: ['apparmor='] } }, /security-opt/],
  ['an SELinux label', { HostConfig: { SecurityOpt: ['label=type:x'] } }, /SELinux/],
  ['a sysctl of the whole machine', { HostConfig: { Sysctls: { 'kernel.panic': '1' } } }, /not whitelisted/],
  [
    "a network sysctl with the host's network",
    { HostConfig: { NetworkMode: 'host', Sysctls: { 'net.core.somaxconn': '1' } } },
    /not allowed in host network/,
  ],
  ['a relative working directory', { WorkingDir: 'a' }, /working directory/],
  ['an environment variable without name', { Env: ['=x'] }, /environment variable/],
  ['an unknown kind of probe', { Healthcheck: { Test: ['RUN', 'x'] } }, /healthcheck type 'RUN'/],
  ['a probe more often than the clock ticks', { Healthcheck: { Test: ['CMD', 'x'], Interval: 5 } }, /1ms/],
  ['a MAC address that is none', { MacAddress: 'x' }, /mac address/],
]

for (const [name, request, words] of REFUSED) {
  test(`${name} is refused`, () => {
    const { config, hostConfig } = whole(request)
    assert.throws(
      () => validateContainer(config, hostConfig),
      (error) => hasCode(error, 'bad-container') && words.test(messageOf(error)),
    )
  })
}

const TAKEN: readonly (readonly [string, ContainerCreateRequest])[] = [
  ['a plain container', {}],
  [
    'every security option that is known',
    {
      HostConfig: {
        SecurityOpt: [
          'no-new-privileges',
          'no-new-privileges:true',
          'seccomp=unconfined',
          'systempaths=unconfined',
          'label=disable',
          'apparmor=unconfined',
        ],
      },
    },
  ],
  [
    'namespaces of the host',
    {
      HostConfig: {
        NetworkMode: 'host',
        PidMode: 'host',
        IpcMode: 'host',
        UTSMode: 'host',
        UsernsMode: 'host',
        CgroupnsMode: 'host',
      },
    },
  ],
  ['host-gateway', { HostConfig: { ExtraHosts: ['a:host-gateway', 'b=::1', 'c:[::1]'] } }],
  [
    'sysctls of the container',
    { HostConfig: { Sysctls: { 'net.core.somaxconn': '1', 'kernel.shmmax': '1', 'fs.mqueue.msg_max': '1' } } },
  ],
]

for (const [name, request] of TAKEN) {
  test(`${name} is accepted`, () => {
    const { config, hostConfig } = whole(request)
    validateContainer(config, hostConfig)
  })
}

test("CPUs and memory nodes that the machine does not have are refused, with Docker's messages", () => {
  const machine = { cpuCount: 4, cpuSet: '0-2,8', memoryNodes: '0' }
  for (const fine of [{}, { NanoCpus: 4e9 }, { CpusetCpus: '0-2' }, { CpusetCpus: '8,1-2' }, { CpusetMems: '0' }])
    validateCpus(fine, machine)
  const refused: readonly (readonly [Parameters<typeof validateCpus>[0], string])[] = [
    [{ NanoCpus: 4_000_000_001 }, 'range of CPUs is from 0.01 to 4.00, as there are only 4 CPUs available'],
    [{ CpusetCpus: '3' }, 'Requested CPUs are not available - requested 3, available: 0-2,8'],
    [{ CpusetCpus: '0-8' }, 'Requested CPUs are not available - requested 0-8, available: 0-2,8'],
    [{ CpusetCpus: '2-0' }, 'Requested CPUs are not available - requested 2-0, available: 0-2,8'],
    [{ CpusetMems: '0-1' }, 'Requested memory nodes are not available - requested 0-1, available: 0'],
  ]
  for (const [limits, message] of refused) {
    assert.throws(
      () => {
        validateCpus(limits, machine)
      },
      (error) => hasCode(error, 'bad-container') && messageOf(error) === message,
    )
  }
  // Without the controller the set is dropped with a warning.
  validateCpus({ CpusetCpus: '99' }, { cpuCount: 4 })
})

test('AppArmor is required only if a profile is requested', () => {
  const check = (option: string, apparmor: boolean): void => {
    const { hostConfig } = whole({ HostConfig: { SecurityOpt: [option] } })
    validateAppArmor(hostConfig, { apparmor })
  }
  for (const profile of ['docker-default', 'mine'])
    assert.throws(
      () => check(`apparmor=${profile}`, false),
      (error) => hasCode(error, 'bad-container') && /AppArmor is not enabled on this node/.test(messageOf(error)),
    )
  check('apparmor=unconfined', false)
  check('apparmor=mine', true)
})
