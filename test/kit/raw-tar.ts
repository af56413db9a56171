/** Writes malicious tar archives: arbitrary header fields, and seeded mutations of a whole archive. */
import type { Random } from '../../src/shared/base/random.ts'

export interface RawMember {
  readonly name: string | Buffer
  /** Type flag; a plain file when absent. */
  readonly type?: string
  readonly link?: string
  readonly data?: Buffer | string
  /** Overrides the size in the header, as octal text or raw bytes. */
  readonly size?: string | Buffer
  readonly mode?: number
  readonly uid?: number
  /** Records of a pax header that precedes the member. */
  readonly pax?: Readonly<Record<string, string>>
}

const BLOCK = 512
export const RAW_END = Buffer.alloc(2 * BLOCK)

export function rawMember(member: RawMember): Buffer {
  const data = Buffer.from(member.data ?? '')
  const header = Buffer.alloc(BLOCK)
  Buffer.from(member.name).copy(header, 0, 0, 100)
  header.write(octal(member.mode ?? 0o644, 8), 100, 'latin1')
  header.write(octal(member.uid ?? 0, 8), 108, 'latin1')
  header.write(octal(0, 8), 116, 'latin1')
  Buffer.from(member.size ?? octal(data.length, 12)).copy(header, 124, 0, 12)
  header.write(octal(0, 12), 136, 'latin1')
  header.write(member.type ?? '0', 156, 'latin1')
  Buffer.from(member.link ?? '').copy(header, 157, 0, 100)
  header.write('ustar\u000000', 257, 'latin1')
  sign(header)
  const before =
    member.pax === undefined ? [] : [rawMember({ name: 'PaxHeaders/x', type: 'x', data: paxRecords(member.pax) })]
  return Buffer.concat([...before, header, data, Buffer.alloc((BLOCK - (data.length % BLOCK)) % BLOCK)])
}

export function rawTar(...members: readonly RawMember[]): Buffer {
  return Buffer.concat([...members.map(rawMember), RAW_END])
}

const octal = (value: number, width: number): string => `${value.toString(8).padStart(width - 1, '0')}\0`

export function paxRecords(records: Readonly<Record<string, string>>): string {
  return Object.entries(records)
    .map(([key, value]) => {
      const body = ` ${key}=${value}\n`
      let length = Buffer.byteLength(body)
      while (String(length).length + Buffer.byteLength(body) !== length)
        length = String(length).length + Buffer.byteLength(body)
      return `${length}${body}`
    })
    .join('')
}

/** Writes the checksum into a header. */
function sign(header: Buffer): void {
  header.write('        ', 148, 'latin1')
  const sum = header.reduce((total, byte) => total + byte, 0)
  header.write(`${sum.toString(8).padStart(6, '0')}\0 `, 148, 'latin1')
}

const MALICIOUS = [
  '..',
  '/',
  '\0',
  '-1',
  '77777777777',
  '\u0080',
  'ÿÿÿÿ',
  './.wh.',
  '.wh..wh..opq',
  '../outside/victim',
]

/**
 * Changes bytes, and drops, duplicates or swaps blocks. Usually corrects the checksums, so that the parser reads
 * further.
 */
export function mutated(archive: Buffer, random: Random): Buffer {
  const copy = Buffer.from(archive)
  for (let change = random.below(6); change >= 0; change -= 1) {
    const block = random.below(Math.floor(copy.length / BLOCK)) * BLOCK
    const at = block + random.below(BLOCK)
    switch (random.below(5)) {
      case 0:
        copy[at] = random.below(256)
        break
      case 1:
        // The offsets of the fields name, mode, size, type, link and prefix.
        copy.write(
          MALICIOUS[random.below(MALICIOUS.length)] ?? '',
          block + ([0, 100, 124, 156, 157, 345][random.below(6)] ?? 0),
          'latin1',
        )
        break
      case 2:
        copy.copy(copy, block, random.below(Math.floor(copy.length / BLOCK)) * BLOCK, copy.length)
        break
      case 3:
        copy[block + 156] = '01234567DKLMNSVXgx'.charCodeAt(random.below(18))
        break
      default:
        copy.fill(random.below(2) === 0 ? 0 : 0xff, at, Math.min(copy.length, at + random.below(64)))
    }
    if (random.below(8) > 0 && copy.toString('latin1', block + 257, block + 262) === 'ustar')
      sign(copy.subarray(block, block + BLOCK))
  }
  return random.below(4) === 0 ? copy.subarray(0, random.below(copy.length)) : copy
}
