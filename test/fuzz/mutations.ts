/** fast-check arbitraries that corrupt valid input: bytes, lists of parts, protobuf fields and JSON. */
import * as fc from 'fast-check'

const INTERESTING = [0, 1, 0x7f, 0x80, 0xff]
const LENGTHS = [0, 1, 255, 4_096, 70_000]

type Edit = (bytes: Buffer) => Buffer

const place = fc.double({ min: 0, max: 1, maxExcluded: true, noNaN: true })
const at = (bytes: Buffer, where: number): number => Math.floor(where * (bytes.length + 1))

const byteEdit: fc.Arbitrary<Edit> = fc.oneof(
  fc.tuple(place, fc.constantFrom(...INTERESTING)).map(([where, value]) => (bytes: Buffer) => {
    const copy = Buffer.from(bytes)
    if (copy.length > 0) copy[Math.min(copy.length - 1, at(bytes, where))] = value
    return copy
  }),
  fc.tuple(place, fc.nat(7)).map(([where, bit]) => (bytes: Buffer) => {
    const copy = Buffer.from(bytes)
    const index = Math.min(copy.length - 1, at(bytes, where))
    if (copy.length > 0) copy[index] = (copy[index] ?? 0) ^ (1 << bit)
    return copy
  }),
  fc.tuple(place, fc.uint8Array({ maxLength: 24 })).map(
    ([where, inserted]) =>
      (bytes: Buffer) =>
        Buffer.concat([bytes.subarray(0, at(bytes, where)), inserted, bytes.subarray(at(bytes, where))]),
  ),
  fc.tuple(place, place).map(
    ([from, to]) =>
      (bytes: Buffer) =>
        Buffer.concat([bytes.subarray(0, at(bytes, from)), bytes.subarray(at(bytes, to))]),
  ),
  place.map((where) => (bytes: Buffer) => bytes.subarray(0, at(bytes, where))),
  fc.tuple(place, fc.constantFrom(...LENGTHS), fc.constantFrom(...INTERESTING)).map(
    ([where, length, value]) =>
      (bytes: Buffer) =>
        Buffer.concat([
          bytes.subarray(0, at(bytes, where)),
          Buffer.alloc(length, value),
          bytes.subarray(at(bytes, where)),
        ]),
  ),
)

/** Applies up to four edits. A single edit is the most likely, so that the input passes the first checks. */
export function corruptedBytes(recorded: Buffer): fc.Arbitrary<Buffer> {
  return fc
    .array(byteEdit, { minLength: 1, maxLength: 4 })
    .map((edits) => edits.reduce((bytes, edit) => edit(bytes), recorded))
}

/** Omits, duplicates, swaps or corrupts single frames or messages. */
export function corruptedParts(recorded: readonly Buffer[]): fc.Arbitrary<readonly Buffer[]> {
  const whole = recorded.map((part) =>
    fc.oneof(
      { weight: 3, arbitrary: fc.constant([part]) },
      { weight: 2, arbitrary: corruptedBytes(part).map((spoiled) => [spoiled]) },
      { weight: 1, arbitrary: fc.constantFrom([], [part, part]) },
    ),
  )
  return fc
    .tuple(fc.tuple(...whole), fc.option(fc.tuple(fc.nat(), fc.nat()), { freq: 6, nil: undefined }))
    .map(([lists, exchange]) => {
      const parts: Buffer[] = lists.flat()
      if (exchange === undefined || parts.length < 2) return parts
      const left = exchange[0] % parts.length
      const right = exchange[1] % parts.length
      const kept = parts[left] ?? Buffer.alloc(0)
      parts[left] = parts[right] ?? kept
      parts[right] = kept
      return parts
    })
}

const varint = fc
  .oneof(fc.nat(300).map(BigInt), fc.constantFrom(2n ** 31n, 2n ** 32n, 2n ** 53n, 2n ** 63n, 2n ** 64n - 1n))
  .map(encodeVarint)

function encodeVarint(value: bigint): Buffer {
  const bytes: number[] = []
  let rest = value
  for (; rest >= 128n; rest >>= 7n) bytes.push(Number(rest & 127n) | 128)
  return Buffer.from([...bytes, Number(rest)])
}

/** Fields of any number, type and nesting, so that some fit any message type. */
export const anyProtobuf = fc.letrec<{ message: Buffer; field: Buffer }>((tie) => ({
  message: fc.array(tie('field'), { maxLength: 6 }).map((fields) => Buffer.concat(fields)),
  field: fc
    .tuple(
      fc.integer({ min: 1, max: 24 }),
      fc.oneof(
        { depthSize: 'small' },
        varint.map((bytes) => ({ type: 0, bytes })),
        fc.constantFrom('', 'a', 'web', '../..', '10.0.0.0/8', 'x'.repeat(2_000), '\u{1f41d}').map((text) => ({
          type: 2,
          bytes: Buffer.concat([encodeVarint(BigInt(Buffer.byteLength(text))), Buffer.from(text)]),
        })),
        fc.uint8Array({ minLength: 8, maxLength: 8 }).map((bytes) => ({ type: 1, bytes: Buffer.from(bytes) })),
        fc.constantFrom(
          { type: 2, bytes: encodeVarint(2n ** 31n) },
          { type: 3, bytes: Buffer.alloc(0) },
          { type: 4, bytes: Buffer.alloc(0) },
          { type: 7, bytes: Buffer.alloc(1) },
        ),
        tie('message').map((inner) => ({ type: 2, bytes: Buffer.concat([encodeVarint(BigInt(inner.length)), inner]) })),
      ),
    )
    .map(([number, { type, bytes }]) => Buffer.concat([encodeVarint(BigInt(number * 8 + type)), bytes])),
})).message

/** Messages within messages, deeper than any schema. */
export const deepProtobuf: fc.Arbitrary<Buffer> = fc
  .tuple(fc.integer({ min: 1, max: 12 }), fc.constantFrom(50, 1_000, 20_000))
  .map(([number, depth]) => {
    // Build from the innermost message outwards. Three bytes are enough for each length.
    const heads: Buffer[] = []
    let length = 0
    for (let level = 0; level < depth; level += 1) {
      const head = Buffer.concat([Buffer.from([number * 8 + 2]), encodeVarint(BigInt(length))])
      heads.push(head)
      length += head.length
    }
    return Buffer.concat(heads.reverse())
  })

export type Json = null | boolean | number | string | readonly Json[] | { readonly [name: string]: Json }

const STRANGE: readonly Json[] = [
  null,
  true,
  -1,
  0.5,
  1e308,
  2 ** 63,
  '',
  ' ',
  '\u0000',
  '../../../etc/passwd',
  '\u{1f41d}',
  'x'.repeat(20_000),
  [],
  {},
  [null],
  [[[[[[]]]]]],
  { '': '' },
  'true',
  '0x10',
  '-',
]
const strange = fc.constantFrom(...STRANGE)

/** Replaces one value, adds an unexpected field, or corrupts the text itself. */
export function corruptedJson(recorded: Json): fc.Arbitrary<Buffer> {
  const value = fc
    .tuple(fc.nat(), strange)
    .map(([where, instead]) => replaced(recorded, { left: where % countOf(recorded) }, instead))
  const text = fc.oneof(
    { weight: 6, arbitrary: value.map((json) => JSON.stringify(json)) },
    {
      weight: 1,
      arbitrary: strange.map(
        (json) => `{"__proto__":${JSON.stringify(json)},"constructor":{"prototype":{"polluted":1}}}`,
      ),
    },
    { weight: 1, arbitrary: fc.constantFrom(100, 100_000).map((depth) => '['.repeat(depth) + ']'.repeat(depth)) },
  )
  return fc.oneof(
    { weight: 5, arbitrary: text.map((whole) => Buffer.from(whole)) },
    { weight: 1, arbitrary: corruptedBytes(Buffer.from(JSON.stringify(recorded))) },
  )
}

const childrenOf = (json: Json): readonly Json[] =>
  typeof json === 'object' && json !== null ? Object.values(json) : []

function countOf(json: Json): number {
  return 1 + childrenOf(json).reduce<number>((sum, child) => sum + countOf(child), 0)
}

/** Replaces the value that follows `left` other values in the order of the text. */
function replaced(json: Json, count: { left: number }, instead: Json): Json {
  if (count.left === 0) {
    count.left -= 1
    return instead
  }
  count.left -= 1
  if (Array.isArray(json)) return json.map((child: Json) => (count.left < 0 ? child : replaced(child, count, instead)))
  if (typeof json !== 'object' || json === null) return json
  return Object.fromEntries(
    Object.entries(json).map(([name, child]) => [name, count.left < 0 ? child : replaced(child, count, instead)]),
  )
}
