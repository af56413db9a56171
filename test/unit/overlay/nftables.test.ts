import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { compileRule } from '../../../src/overlay/linux/nftables/compile.ts'
import { encodeValue, parseDeclaration } from '../../../src/overlay/linux/nftables/types.ts'

describe('rules as messages (test/integration/overlay/nftables.test.ts compares them with nft)', () => {
  for (const rule of [
    'ip daddr 10.0.0.1 log',
    'dnat to',
    'ip daddr { 10.0.0.1',
    'meta l4proto quic drop',
    'ip saddr 10.0.0.0/33 drop',
    'iifname vmap e_vips',
  ]) {
    it(`the nftables encoder refuses "${rule}"`, () => {
      assert.throws(() => compileRule('ip', rule))
    })
  }

  it('the nftables encoder adds the protocol match of a port once', () => {
    const ports = compileRule('ip', 'udp dport 53 accept').code
    assert.deepEqual(ports, compileRule('ip', 'meta l4proto udp udp dport 53 accept').code)
    assert.notDeepEqual(ports, compileRule('ip', 'th dport 53 accept').code)
  })

  it('the nftables encoder keeps the sets of a rule apart', () => {
    const { sets, setIds, code } = compileRule(
      'ip',
      'meta l4proto { tcp, udp } dnat to numgen inc mod 2 map { 0 : 10.0.0.1, 1 : 10.0.0.2 } : th dport map @e_ports',
    )
    assert.deepEqual(
      sets.map(({ elements }) => elements.map(([key]) => key.toString('hex'))),
      [
        ['06', '11'],
        ['00000000', '01000000'],
      ],
    )
    assert.deepEqual(
      setIds.map(({ set }) => set),
      [0, 1],
    )
    for (const { offset } of setIds) assert.equal(code.readUInt32BE(offset), 0)
  })

  it('the nftables encoder fills the parts of a concatenation up to four bytes', () => {
    const { key, value } = parseDeclaration('type inet_proto . inet_service : ipv4_addr . inet_service')
    assert.equal(encodeValue(key, 'tcp . 80').toString('hex'), '0600000000500000')
    assert.ok(typeof value === 'object')
    assert.equal(encodeValue(value, '10.0.0.1 . 8080').toString('hex'), '0a0000011f900000')
    assert.throws(() => encodeValue(key, 'tcp'))
  })
})
