import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { raftPortFor } from '../../../src/shared/base/cluster-defaults.ts'
import { joinHostPort } from '../../../src/shared/base/host-port.ts'
import {
  addressesNow,
  formatMovedFlags,
  remoteAddresses,
  resolveAddresses,
  type InterfaceAddress,
} from '../../../src/daemon/node/addresses.ts'

const at = (interfaceName: string, address: string, more: Partial<InterfaceAddress> = {}): InterfaceAddress => ({
  interfaceName,
  address,
  family: address.includes(':') ? 6 : 4,
  loopback: interfaceName === 'lo',
  ofContainers: interfaceName === 'docker0',
  ...more,
})
const LO = at('lo', '127.0.0.1')
const ONE = [LO, at('eth0', '192.168.1.10'), at('eth0', 'fe80::1'), at('docker0', '172.17.0.1')]
const TWO = [...ONE, at('eth1', '10.0.0.5')]
const BOTH_ON_ONE = [LO, at('eth0', '192.168.1.10'), at('eth0', '192.168.1.11')]

interface Asked {
  readonly listenAddr?: string
  readonly advertiseAddr?: string
  readonly dataPathAddr?: string
  readonly defaultAdvertiseAddr?: string
  readonly towards?: string
}
const resolve = (asked: Asked, interfaces: readonly InterfaceAddress[]): string => {
  const { listen, advertise, dataPath } = resolveAddresses(
    { listenAddr: '', advertiseAddr: '', dataPathAddr: '', defaultAdvertiseAddr: '', ...asked },
    interfaces,
  )
  return `${joinHostPort(listen)} ${joinHostPort(advertise)} ${dataPath}`
}

describe('the addresses of a node', () => {
  const accepted: readonly (readonly [string, Asked, readonly InterfaceAddress[], string])[] = [
    [
      'are found on a machine with one address, whatever bridges it has for containers',
      {},
      ONE,
      '0.0.0.0:2377 192.168.1.10:2377 192.168.1.10',
    ],
    ['follow --advertise-addr', { advertiseAddr: '10.0.0.5' }, TWO, '0.0.0.0:2377 10.0.0.5:2377 10.0.0.5'],
    ['follow an interface', { advertiseAddr: 'eth1:4567' }, TWO, '0.0.0.0:2377 10.0.0.5:4567 10.0.0.5'],
    [
      'advertise the port that is listened on',
      { listenAddr: '0.0.0.0:4000', advertiseAddr: '10.0.0.5' },
      TWO,
      '0.0.0.0:4000 10.0.0.5:4000 10.0.0.5',
    ],
    ['advertise the address that is listened on', { listenAddr: 'eth1' }, TWO, '10.0.0.5:2377 10.0.0.5:2377 10.0.0.5'],
    ['take the daemon’s default', { defaultAdvertiseAddr: 'eth0' }, TWO, '0.0.0.0:2377 192.168.1.10:2377 192.168.1.10'],
    [
      'keep data traffic apart',
      { advertiseAddr: 'eth0', dataPathAddr: 'eth1' },
      TWO,
      '0.0.0.0:2377 192.168.1.10:2377 10.0.0.5',
    ],
    [
      'of a node that joins are those towards the manager',
      { towards: '10.0.0.5' },
      TWO,
      '0.0.0.0:2377 10.0.0.5:2377 10.0.0.5',
    ],
    [
      'may be IPv6',
      { listenAddr: '[::]:2377', advertiseAddr: '[2001:db8::1]:2377' },
      ONE,
      '[::]:2377 [2001:db8::1]:2377 2001:db8::1',
    ],
  ]
  for (const [what, asked, interfaces, expected] of accepted)
    test(what, () => assert.equal(resolve(asked, interfaces), expected))

  const refused: readonly (readonly [string, Asked, readonly InterfaceAddress[], RegExp])[] = [
    [
      'cannot be guessed from two interfaces',
      {},
      TWO,
      /^could not choose an IP address to advertise since this system has multiple addresses on different interfaces \(192\.168\.1\.10 on eth0 and 10\.0\.0\.5 on eth1\) - specify one with --advertise-addr$/,
    ],
    [
      'cannot be guessed from two addresses on one interface',
      {},
      BOTH_ON_ONE,
      /multiple addresses on interface eth0 \(192\.168\.1\.10 and 192\.168\.1\.11\)/,
    ],
    ['cannot be guessed on a machine without any', {}, [LO], /^could not find the system's IP address/],
    [
      'cannot be an interface with two',
      { advertiseAddr: 'eth0' },
      BOTH_ON_ONE,
      /^interface eth0 has more than one IPv4 address \(192\.168\.1\.10 and 192\.168\.1\.11\)$/,
    ],
    [
      'cannot be an interface that is not there',
      { advertiseAddr: 'eth9' },
      ONE,
      /^advertise address must be a non-zero IP address or network interface/,
    ],
    [
      'cannot be advertised as any',
      { advertiseAddr: '0.0.0.0' },
      ONE,
      /^advertise address must be a non-zero IP address/,
    ],
    [
      'cannot be listened on at an interface that is not there',
      { listenAddr: 'eth9' },
      ONE,
      /^listen address must be an IP address or network interface/,
    ],
    [
      'cannot have a port for data',
      { dataPathAddr: '10.0.0.5:4789' },
      ONE,
      /^data path address must be a non-zero IP address or network interface \(without a port number\)$/,
    ],
    [
      'cannot have a port out of range',
      { listenAddr: '0.0.0.0:70000' },
      ONE,
      /^invalid ListenAddr "0\.0\.0\.0:70000": invalid port "70000"$/,
    ],
  ]
  for (const [what, asked, interfaces, message] of refused)
    test(what, () => assert.throws(() => resolve(asked, interfaces), { message }))
})

test('remote managers get the default port, and one is needed', () => {
  assert.deepEqual(remoteAddresses(['10.0.0.1', 'manager1:4000', '::1']), [
    '10.0.0.1:2377',
    'manager1:4000',
    '[::1]:2377',
  ])
  assert.throws(() => remoteAddresses([]), { message: 'at least 1 RemoteAddr is required to join' })
})

test('the Raft port is as far from its default as the control port is from its own', () => {
  assert.equal(raftPortFor(2377), 7946)
  assert.equal(raftPortFor(2378), 7947)
  for (const port of [1, 1024, 65_535])
    assert.ok(raftPortFor(port) >= 1024 && raftPortFor(port) <= 65_535, String(port))
})

describe('the addresses of a node that starts again', () => {
  const MOVED = [LO, at('eth0', '192.168.1.99'), at('docker0', '172.17.0.1')]
  const again = (asked: Asked, before: readonly InterfaceAddress[], now: readonly InterfaceAddress[]): string => {
    const request = { listenAddr: '', advertiseAddr: '', dataPathAddr: '', defaultAdvertiseAddr: '', ...asked }
    const { listen, advertise, dataPath } = addressesNow(resolveAddresses(request, before), request, now)
    return `${joinHostPort(listen)} ${joinHostPort(advertise)} ${dataPath}`
  }
  const cases: readonly (readonly [string, Asked, readonly InterfaceAddress[], string])[] = [
    ['stay while the machine has them', {}, TWO, '0.0.0.0:2377 192.168.1.10:2377 192.168.1.10'],
    ['follow the machine where they were found out', {}, MOVED, '0.0.0.0:2377 192.168.1.99:2377 192.168.1.99'],
    [
      'follow the interface that was named',
      { advertiseAddr: 'eth0:2400', dataPathAddr: 'eth0' },
      MOVED,
      '0.0.0.0:2377 192.168.1.99:2400 192.168.1.99',
    ],
    [
      'stay where they were given',
      { advertiseAddr: '192.168.1.10', listenAddr: '0.0.0.0:2500' },
      MOVED,
      '0.0.0.0:2500 192.168.1.10:2500 192.168.1.10',
    ],
    [
      'stay outside of the machine where they were given',
      { advertiseAddr: '203.0.113.1' },
      MOVED,
      '0.0.0.0:2377 203.0.113.1:2377 203.0.113.1',
    ],
    [
      'stay when none can be chosen',
      {},
      [LO, at('eth0', '192.168.1.99'), at('eth1', '10.0.0.5')],
      '0.0.0.0:2377 192.168.1.10:2377 192.168.1.10',
    ],
    [
      'are those towards a manager where there are several',
      { towards: '10.0.0.5' },
      [LO, at('eth0', '192.168.1.99'), at('eth1', '10.0.0.5')],
      '0.0.0.0:2377 10.0.0.5:2377 10.0.0.5',
    ],
  ]
  for (const [what, asked, now, expected] of cases)
    test(what, () =>
      assert.equal(again(asked, asked.towards === undefined ? ONE : [LO, at('eth1', '10.0.0.7')], now), expected),
    )
})

test("the flags for a new address keep the node's ports and its other addresses", () => {
  const format = (listenAddr: string, advertiseAddr: string, dataPathAddr = ''): string => {
    const before = resolveAddresses({ listenAddr, advertiseAddr, dataPathAddr, defaultAdvertiseAddr: '' }, TWO)
    return formatMovedFlags(before, '10.0.0.6').replace('--advertise-addr ', '')
  }
  assert.equal(format('0.0.0.0:2377', '10.0.0.5'), '10.0.0.6')
  assert.equal(format('0.0.0.0:4000', '10.0.0.5'), '10.0.0.6 --listen-addr 0.0.0.0:4000')
  assert.equal(format('0.0.0.0:2377', '10.0.0.5:4000'), '10.0.0.6:4000')
  assert.equal(format('10.0.0.5', ''), '10.0.0.6 --listen-addr 10.0.0.6:2377')
  assert.equal(format('0.0.0.0', '10.0.0.5', '192.168.1.10'), '10.0.0.6 --data-path-addr 192.168.1.10')
})
