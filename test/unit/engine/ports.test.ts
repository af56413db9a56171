import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hasCode } from '../../../src/shared/base/errors.ts'
import { checkHostAddresses, exposedPorts, portBindings, portList, portMap } from '../../../src/engine/network/ports.ts'
import { whole } from './whole-request.ts'

test('bindings become what the network plane publishes', () => {
  const { hostConfig } = whole({
    HostConfig: { PortBindings: { '80/tcp': [{ HostIp: '127.0.0.1', HostPort: '8080-8090' }], '53/udp': [] } },
  })
  assert.deepEqual(portBindings(hostConfig), [
    { protocol: 'tcp', containerPort: 80, hostAddress: '127.0.0.1', hostPort: 8080, hostPortEnd: 8090 },
    { protocol: 'udp', containerPort: 53, hostAddress: '', hostPort: 0 },
  ])
})

test('a binding without address or port uses all addresses and a free port', () => {
  const bindings = JSON.parse('[{ "HostPort": "" }, { "HostIp": "127.0.0.1" }, {}]') as {
    HostIp: string
    HostPort: string
  }[]
  const { hostConfig } = whole({ HostConfig: { PortBindings: { '80/tcp': bindings } } })
  assert.deepEqual(
    portBindings(hostConfig).map(({ hostAddress, hostPort }) => [hostAddress, hostPort]),
    [
      ['', 0],
      ['127.0.0.1', 0],
      ['', 0],
    ],
  )
})

test('what is published and what is only exposed are shown', () => {
  const { config } = whole({ ExposedPorts: { '80/tcp': {}, '81/udp': {} } })
  const published = [{ protocol: 'tcp' as const, containerPort: 80, hostAddress: '', hostPort: 8080 }]
  assert.deepEqual(exposedPorts(config), [
    { protocol: 'tcp', containerPort: 80 },
    { protocol: 'udp', containerPort: 81 },
  ])
  assert.deepEqual(portMap(config, published), { '80/tcp': [{ HostIp: '0.0.0.0', HostPort: '8080' }], '81/udp': null })
  assert.deepEqual(portList(config, published), [
    { IP: '0.0.0.0', PrivatePort: 80, PublicPort: 8080, Type: 'tcp' },
    { PrivatePort: 81, Type: 'udp' },
  ])
})

test('invalid ports are refused', () => {
  for (const port of ['0', '70000', 'x', '80/icmp'])
    assert.throws(
      () => portBindings(whole({ HostConfig: { PortBindings: { [port]: [] } } }).hostConfig),
      (error) => hasCode(error, 'bad-port'),
      port,
    )
  for (const host of ['x', '5-3', '70000'])
    assert.throws(
      () =>
        portBindings(
          whole({ HostConfig: { PortBindings: { '80/tcp': [{ HostIp: '', HostPort: host }] } } }).hostConfig,
        ),
      (error) => hasCode(error, 'bad-port'),
      host,
    )
})

test('an invalid host address is refused', () => {
  const check = (HostIp: string): void =>
    checkHostAddresses(
      portBindings(whole({ HostConfig: { PortBindings: { '80/tcp': [{ HostIp, HostPort: '80' }] } } }).hostConfig),
    )
  for (const address of ['', '0.0.0.0', '127.0.0.1', '192.0.2.255', '::1', '::']) check(address)
  for (const address of ['localhost', '1.2.3', '1.2.3.4.', '1.2.3.256', 'fd00::x'])
    assert.throws(() => check(address), { code: 'bad-port', message: `invalid IP address: ${address}` })
})
