import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import * as fc from 'fast-check'
import {
  AddressSpace,
  firstFreeSubnet,
  firstHostAddress,
  formatAddress,
  formatCidr,
  lastAddress,
  overlaps,
  parseAddress,
  parseCidr,
  Prefix,
  toPrefix,
  type Cidr,
} from '../../../src/shared/ipam/index.ts'
import { freeSubnet } from '../../../src/overlay/plan/subnets.ts'

const cidr = (text: string): Cidr => {
  const parsed = parseCidr(text)
  assert.ok(parsed, text)
  return parsed
}

describe('CIDR', () => {
  const refused = [
    '',
    '10.0.0.0',
    '10.0.0/8',
    '10.0.0.256/8',
    '10.0.0.0/33',
    '010.0.0.0/8',
    '10.0.0.0/',
    '10.0.0.0/08',
    'fd00::/8',
  ]
  for (const text of refused)
    it(`the CIDR parser refuses ${JSON.stringify(text)}`, () => assert.equal(parseCidr(text), undefined))

  it('the CIDR parser drops host bits', () => assert.equal(formatCidr(cidr('10.1.2.3/16')), '10.1.0.0/16'))
  it('the CIDR parser knows the whole range', () => assert.equal(lastAddress(cidr('0.0.0.0/0')), 2 ** 32 - 1))

  it('the CIDR parser round-trips every address', async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 0, max: 2 ** 32 - 1 }), (address) => {
        assert.equal(parseAddress(formatAddress(address)), address)
      }),
    )
  })

  it('the CIDR parser finds the same overlaps as a comparison of ranges', async () => {
    const prefix = fc
      .tuple(fc.integer({ min: 0, max: 2 ** 32 - 1 }), fc.integer({ min: 0, max: 32 }))
      .map(([address, length]) => toPrefix(address, length))
    await fc.assert(
      fc.property(prefix, prefix, (left, right) => {
        assert.equal(overlaps(left, right), left.base <= lastAddress(right) && right.base <= lastAddress(left))
      }),
    )
  })
})

describe('subnets from pools', () => {
  const local = (...routed: string[]): string => freeSubnet('x', 4, { existing: [], pools: [], routed })

  it('the choice of a subnet gives 172.17.0.0/16 first, and 192.168.0.0/16 last', () => {
    assert.equal(local(), '172.17.0.0/16')
    assert.equal(local('172.16.0.0/12'), '192.168.0.0/23')
  })

  it('the default pools have room for 1,000 networks, also in the default network of AWS', () => {
    const taken = ['172.31.0.0/16', '172.16.0.0/13', '172.24.0.0/14', '172.28.0.0/15']
    const skipped = 7 + 512 + 256
    for (let count = skipped; count < 1_000; count += 1) taken.push(local(...taken))
  })

  it('the choice of a subnet fails when everything is taken', () => {
    assert.throws(() => local('0.0.0.0/0'), { code: 'address-pools-exhausted' })
  })

  it('the choice of a subnet looks at each taken subnet only a few times', () => {
    const pool = { base: cidr('10.0.0.0/8'), size: 24 }
    let looks = 0
    const taken = Array.from({ length: 2_000 }, (_, index) => ({
      prefixLength: 24,
      get base() {
        looks += 1
        return pool.base.base + index * 256
      },
    }))
    assert.deepEqual(firstFreeSubnet([pool], taken), cidr('10.7.208.0/24'))
    assert.ok(looks < 50 * taken.length, `${looks} looks`)
  })

  it('the choice of a subnet agrees with trying every subnet in turn', async () => {
    const pool = { base: cidr('10.0.0.0/16'), size: 24 }
    const taken = fc.array(fc.tuple(fc.integer({ min: 0, max: 65_535 }), fc.integer({ min: 14, max: 32 })))
    await fc.assert(
      fc.property(taken, (pairs) => {
        const avoid = pairs.map(([offset, length]) => toPrefix(pool.base.base + offset, length))
        const free = firstFreeSubnet([pool], avoid)
        const prefixes = avoid.map((each) => Prefix.parse(formatCidr(each))!)
        assert.equal(Prefix.parse('10.0.0.0/16')!.firstFree(24, prefixes)?.text, free && formatCidr(free))
        const tried = Array.from({ length: 256 }, (_, index): Cidr => ({
          base: pool.base.base + index * 256,
          prefixLength: 24,
        }))
        assert.deepEqual(
          firstFreeSubnet([pool], avoid),
          tried.find((subnet) => !avoid.some((other) => overlaps(other, subnet))),
        )
      }),
    )
  })
})

describe('addresses of a subnet', () => {
  it('the address pool of a subnet leaves out the network, the broadcast and the gateway', () => {
    const space = new AddressSpace({ subnet: cidr('10.0.0.0/29'), used: ['10.0.0.1'] })
    const given = Array.from({ length: 6 }, () => space.allocate())
    assert.deepEqual(given, ['10.0.0.2', '10.0.0.3', '10.0.0.4', '10.0.0.5', '10.0.0.6', undefined])
  })

  it('the address pool of a subnet gives freed addresses last, the one freed longest ago first', () => {
    const space = new AddressSpace({ subnet: cidr('10.0.0.0/29'), used: ['10.0.0.1'] })
    const first = space.allocate()!
    const second = space.allocate()!
    space.release(second)
    space.release(first)
    const rest = Array.from({ length: 6 }, () => space.allocate())
    assert.deepEqual(rest, ['10.0.0.4', '10.0.0.5', '10.0.0.6', second, first, undefined])
  })

  it('the address pool of a subnet finds the addresses before a gateway at the end', () => {
    assert.equal(new AddressSpace({ subnet: cidr('10.0.0.0/24'), used: ['10.0.0.254'] }).allocate(), '10.0.0.1')
  })

  it('the address pool of a subnet gives both addresses of a /31 and the one of a /32', () => {
    assert.equal(new AddressSpace({ subnet: cidr('10.0.0.0/31'), used: ['10.0.0.0'] }).allocate(), '10.0.0.1')
    assert.equal(firstHostAddress(cidr('10.0.0.9/32')), '10.0.0.9')
  })

  it('the address pool of a subnet allocates from the range, and accepts requests in the whole subnet', () => {
    const space = new AddressSpace({ subnet: cidr('10.0.0.0/24'), range: cidr('10.0.0.64/30'), used: ['10.0.0.1'] })
    assert.equal(space.take('10.0.0.200'), 'taken')
    assert.equal(space.take('10.0.0.200'), 'in-use')
    assert.equal(space.take('10.0.1.1'), 'outside')
    assert.deepEqual(
      [1, 2, 3, 4, 5].map(() => space.allocate()),
      ['10.0.0.64', '10.0.0.65', '10.0.0.66', '10.0.0.67', undefined],
    )
  })

  it('the address pool of a subnet behaves as a list of free addresses does', async () => {
    const action = fc.oneof(
      fc.constant({ kind: 'allocate' } as const),
      fc.record({ kind: fc.constant('take' as const), host: fc.integer({ min: 0, max: 31 }) }),
      fc.record({ kind: fc.constant('release' as const), host: fc.integer({ min: 0, max: 31 }) }),
    )
    await fc.assert(
      fc.property(fc.array(action, { maxLength: 200 }), (actions) => {
        const subnet = cidr('10.0.0.0/27')
        const space = new AddressSpace({ subnet })
        const used = new Set<string>()
        const freed: string[] = []
        for (const step of actions) {
          const text = step.kind === 'allocate' ? '' : formatAddress(subnet.base + step.host)
          if (step.kind === 'release') {
            space.release(text)
            if (used.delete(text)) freed.push(text)
            continue
          }
          if (step.kind === 'take') {
            assert.equal(space.take(text), used.has(text) ? 'in-use' : 'taken')
            used.add(text)
            if (freed.includes(text)) freed.splice(freed.indexOf(text), 1)
            continue
          }
          const given = space.allocate()
          const hosts = Array.from({ length: 30 }, (_, index) => formatAddress(subnet.base + 1 + index))
          const fresh = hosts.filter((host) => !used.has(host) && !freed.includes(host))
          const expected = fresh.length > 0 ? undefined : freed.find((host) => hosts.includes(host))
          if (fresh.length > 0) assert.ok(given !== undefined && fresh.includes(given), `${given} is not fresh`)
          else assert.equal(given, expected)
          if (given === undefined) continue
          used.add(given)
          if (freed.includes(given)) freed.splice(freed.indexOf(given), 1)
        }
        assert.deepEqual(new Set(space.used()), used)
      }),
    )
  })
})
