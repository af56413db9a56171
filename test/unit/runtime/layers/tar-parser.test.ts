import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { EssaimError } from '../../../../src/shared/base/errors.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { TarParser } from '../../../../src/shared/tar/parser.ts'
import { parseWhiteout } from '../../../../src/runtime/layers/whiteouts.ts'
import { mutated, RAW_END, rawMember, rawTar, type RawMember } from '../../../kit/raw-tar.ts'

const MUTATIONS = 5_000
const SEED = Number(process.env['ESSAIM_TEST_SEED'] ?? 7)

describe('malicious archives are refused', () => {
  const wrong: readonly (readonly [string, RawMember])[] = [
    ['a negative pax size', { name: 'a', pax: { size: '-5' } }],
    ['a pax size in hexadecimal', { name: 'a', pax: { size: '0x10' } }],
    ['an empty pax size', { name: 'a', pax: { size: '' } }],
    ['a pax size beyond what numbers hold', { name: 'a', pax: { size: '9'.repeat(16) } }],
    ['a negative size in base 256', { name: 'a', size: Buffer.alloc(12, 0xff) }],
    ['a size of eight exbibytes in base 256', { name: 'a', size: Buffer.from('800000007fffffffffffffff', 'hex') }],
    ['a size with a sign', { name: 'a', size: '-0000000001\0' }],
    ['a zero byte in a pax path', { name: 'a', pax: { path: 'a\0b' } }],
    ['a zero byte in what a link leads to', { name: 'a', type: '2', pax: { linkpath: '/\0b' } }],
    ['a path longer than the kernel takes', { name: 'a', pax: { path: 'a/'.repeat(3_000) } }],
    ['a link longer than the kernel takes', { name: 'a', type: '2', pax: { linkpath: 'a/'.repeat(3_000) } }],
    ['a GNU long name of two mebibytes', { name: '././@LongLink', type: 'L', data: 'a'.repeat(2 << 20) }],
    ['a GNU long name that says it is huge', { name: '././@LongLink', type: 'L', size: '77777777777\0' }],
    ['a pax record longer than its header', { name: 'x', type: 'x', data: '99 path=a\n' }],
    ['a pax record of no length', { name: 'x', type: 'x', data: '0 path=a\n' }],
  ]
  for (const [name, member] of wrong)
    test(name, () => assert.throws(() => new TarParser().feed(rawTar(member, { name: 'b' })), { code: 'bad-archive' }))
  test('the tar parser refuses more entries than allowed', () => {
    assert.throws(() => new TarParser(1).feed(rawTar({ name: 'a' }, { name: 'b' })), /more than 1 entries/)
  })
  test('the tar parser refuses a header after a single block of zeros', () => {
    assert.throws(() => new TarParser().feed(Buffer.concat([RAW_END.subarray(512), rawMember({ name: 'a' })])), {
      code: 'bad-archive',
    })
  })
})

test(`${MUTATIONS} corrupt archives are read to an end or refused, in pieces of any size, with nothing kept`, () => {
  const random = seededRandom(SEED)
  const honest = rawTar(
    { name: 'directory/', type: '5' },
    { name: 'directory/file', data: 'x'.repeat(700) },
    { name: 'l', type: '2', link: 'directory' },
    { name: 'long', pax: { path: `${'p'.repeat(200)}/q` }, data: 'y' },
    { name: 'directory/.wh.gone' },
    { name: 'h', type: '1', link: 'l' },
  )
  let refused = 0
  for (let each = 0; each < MUTATIONS; each += 1) {
    const archive = mutated(honest, random)
    const parser = new TarParser()
    let given = 0
    try {
      for (let at = 0; at < archive.length;) {
        const step = 1 + random.below(1_500)
        for (const event of parser.feed(archive.subarray(at, at + step))) {
          if (event.kind === 'data') given += event.chunk.length
          if (event.kind === 'entry') parseWhiteout(event.header.path)
          if (event.kind === 'entry') assert.ok(event.header.size >= 0)
        }
        at += step
      }
    } catch (error) {
      assert.ok(
        error instanceof EssaimError && ['bad-archive', 'bad-whiteout'].includes(error.code),
        `seed ${SEED}, archive ${each}: ${String(error)}`,
      )
      refused += 1
    }
    assert.ok(given <= archive.length, `seed ${SEED}, archive ${each}`)
  }
  assert.ok(refused > MUTATIONS / 10 && refused < MUTATIONS, `${refused} were refused`)
})
