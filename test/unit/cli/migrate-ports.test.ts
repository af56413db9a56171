import assert from 'node:assert/strict'
import { test } from 'node:test'
import { listUnsupported } from '../../../src/cli/migrate/docker/container-spec.ts'

type Container = Parameters<typeof listUnsupported>[0]

function problemsOf(...addresses: readonly string[]): readonly string[] {
  const modes = { NetworkMode: '', PidMode: '', IpcMode: '', UTSMode: '' }
  const PortBindings = { '5432/tcp': addresses.map((HostIp) => ({ HostIp, HostPort: '5432' })) }
  const HostConfig = { ...modes, CpusetCpus: '', CgroupParent: '', Runtime: '', PortBindings }
  return listUnsupported({ HostConfig, NetworkSettings: { Networks: {} }, State: {} } as unknown as Container)
}

test('a port that is published for IPv4 and IPv6 alike can move', () => {
  assert.deepEqual(problemsOf('0.0.0.0', '::'), [])
  assert.deepEqual(problemsOf('127.0.0.1', '::1'), [])
})

test('a port on several addresses is refused, because the service would have only one of them', () => {
  for (const other of ['10.0.0.5', '::'])
    assert.match(problemsOf('127.0.0.1', other).join(), /cannot publish 5432\/tcp on several addresses/)
})
