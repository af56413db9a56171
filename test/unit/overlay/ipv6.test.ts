/** IPv6 addresses, and their pairing with IPv4 addresses. */
import assert from 'node:assert/strict'
import { isIPv6 } from 'node:net'
import { describe, it } from 'node:test'
import * as fc from 'fast-check'
import { AddressBook } from '../../../src/overlay/address-book.ts'
import type { NetworkDefinition } from '../../../src/overlay/contract.ts'
import {
  cidrTextsOverlap,
  formatAddress6,
  formatCidr6,
  pairedAddress,
  pairedAddress4,
  parseAddress6,
  parseCidr,
  parseCidr6,
  planSubnet6,
  uniqueLocalSubnet,
} from '../../../src/shared/ipam/index.ts'

const FOUR = parseCidr('172.18.0.0/16')!
const SIX = parseCidr6('fd00:1::/64')!

describe('IPv6 addresses', () => {
  const texts: readonly [string, string | undefined][] = [
    ['::', '::'],
    ['FD00:0::02', 'fd00::2'],
    ['fd00:0:0:1:0:0:0:1', 'fd00:0:0:1::1'],
    ['1:0:2:3:4:5:6:7', '1:0:2:3:4:5:6:7'],
    ['0:0:1::', '0:0:1::'],
    ['::ffff:192.0.2.1', '::ffff:c000:201'],
    ['1:2', undefined],
    ['a::b::c', undefined],
    ['1:2:3:4:5:6:7::8', undefined],
    ['fe80::1%eth0', undefined],
    ['::1.2.3', undefined],
    ['12345::', undefined],
    ['::00001', undefined],
    ['::01.2.3.4', undefined],
    ['1.2.3.4::', undefined],
  ]
  for (const [text, expected] of texts) {
    it(`the IPv6 parser ${expected === undefined ? 'refuses' : 'reads'} ${text}`, () => {
      const value = parseAddress6(text)
      assert.equal(value === undefined ? undefined : formatAddress6(value), expected)
    })
  }

  it('IPv6 addresses are written as Node reads them, and read as they are written', async () => {
    const groups = fc.array(fc.oneof(fc.constant(0), fc.integer({ min: 0, max: 0xffff })), {
      minLength: 8,
      maxLength: 8,
    })
    await fc.assert(
      fc.property(groups, (parts) => {
        const value = parts.reduce((sum, part) => (sum << 16n) | BigInt(part), 0n)
        const text = formatAddress6(value)
        assert.ok(isIPv6(text), text)
        assert.equal(parseAddress6(text), value)
        // The standard library's own form is that of RFC 5952, too.
        assert.equal(new URL(`http://[${text}]/`).hostname, `[${text}]`)
      }),
    )
  })
})

describe('pairs of subnets', () => {
  it('pairs of subnets use the same offset for both addresses', () => {
    assert.equal(pairedAddress(FOUR, SIX, '172.18.1.2'), 'fd00:1::102')
    assert.equal(pairedAddress4(FOUR, SIX, 'fd00:1::102'), '172.18.1.2')
    assert.equal(pairedAddress(FOUR, SIX, '172.19.1.2'), undefined)
    assert.equal(pairedAddress4(FOUR, SIX, 'fd00:1::1:0'), undefined)
  })

  it('pairs of subnets default to a unique local subnet that depends only on the name', () => {
    assert.match(formatCidr6(uniqueLocalSubnet('shop')), /^fd[0-9a-f]{2}:.*::\/64$/)
    assert.deepEqual(uniqueLocalSubnet('shop'), uniqueLocalSubnet('shop'))
    assert.notDeepEqual(uniqueLocalSubnet('shop'), uniqueLocalSubnet('shoq'))
  })

  it('pairs of subnets overlap within a family only', () => {
    assert.ok(cidrTextsOverlap('fd00::/48', 'fd00:0:0:7::/64'))
    assert.ok(!cidrTextsOverlap('fd00::/64', 'fd00:0:0:7::/64'))
    assert.ok(!cidrTextsOverlap('::/0', '10.0.0.0/8'))
  })

  const wrong: readonly [string, Parameters<typeof planSubnet6>[3], RegExp][] = [
    ['a subnet that is none', { subnet: 'fd00::/129' }, /^invalid subnet/],
    ['one that is too small', { subnet: 'fd00::/113' }, /at least as many addresses/],
    ['a range', { subnet: 'fd00::/64', range: 'fd00::/80' }, /IPv6 range .* is not supported/],
    ['a gateway elsewhere', { subnet: 'fd00::/64', gateway: 'fd01::1' }, /^no matching subnet/],
    [
      'a gateway that a task may get',
      { subnet: 'fd00::/64', gateway: 'fd00::5' },
      /is paired with the IPv4 address 172\.18\.0\.5/,
    ],
  ]
  for (const [what, asked, message] of wrong) {
    it(`pairs of subnets refuse ${what}`, () => {
      const planned = planSubnet6('x', FOUR, '172.18.0.1', asked)
      assert.match(typeof planned === 'string' ? planned : 'nothing wrong', message)
    })
  }
})

it('the address book assigns another IPv6 address if the paired one is taken', () => {
  const network = {
    id: 'n',
    name: 'n',
    ipv6: true,
    subnets: [
      { subnet: '172.18.0.0/16', gateway: '172.18.0.1' },
      { subnet: 'fd00:1::/64', gateway: 'fd00:1::1' },
    ],
  } as unknown as NetworkDefinition
  const book = new AddressBook()
  const given = (asked?: string, asked6?: string): string => {
    const { address, ipv6 } = book.assign(network, { address: asked, address6: asked6 })
    return `${address} ${ipv6?.address ?? ''}`
  }
  assert.equal(given('172.18.0.9', 'fd00:1::2'), '172.18.0.9 fd00:1::2')
  assert.equal(given('172.18.0.2'), '172.18.0.2 fd00:1::1:0')
  assert.equal(given(undefined, 'fd00:1::33'), '172.18.0.51 fd00:1::33')
  assert.throws(() => given(undefined, 'fd00:1::33'), { code: 'address-in-use' })
  assert.throws(() => given(undefined, 'fd00:1::1'), { code: 'address-in-use' })
  assert.throws(() => given(undefined, 'fd00:2::5'), { code: 'address-outside' })
  book.release(network, '172.18.0.51', 'fd00:1::33')
  assert.equal(given(undefined, 'fd00:1::33'), '172.18.0.51 fd00:1::33')
})

it('the address book gives the addresses of a small IPv6 range, and keeps no IPv4 address when it is full', () => {
  const subnets = [{ subnet: '10.1.0.0/24' }, { subnet: 'fd00:1::/64', range: 'fd00:1::ffff:ffff:ffff:fffe/127' }]
  const network = { id: 'n', name: 'n', ipv6: true, subnets } as unknown as NetworkDefinition
  const book = new AddressBook()
  assert.equal(book.assign(network, {}).ipv6?.address, 'fd00:1::ffff:ffff:ffff:fffe')
  assert.equal(book.assign(network, {}).ipv6?.address, 'fd00:1::ffff:ffff:ffff:ffff')
  assert.throws(() => book.assign(network, { address: '10.1.0.9' }), { code: 'addresses-exhausted' })
  assert.equal(book.assign(network, { address: '10.1.0.9', withoutIpv6: true }).address, '10.1.0.9')
})
