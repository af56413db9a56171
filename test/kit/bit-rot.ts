/** Corrupts a file as a failing disk does: its content changes, but not its size or its time of modification. */
import { execFileSync } from 'node:child_process'
import { readFileSync, statSync, writeFileSync } from 'node:fs'

/** @param bit position in the file, in bits */
export function flipBit(file: string, bit: number): void {
  const { mtimeNs } = statSync(file, { bigint: true })
  const bytes = readFileSync(file)
  bytes.writeUInt8(bytes.readUInt8(bit >> 3) ^ (1 << (bit % 8)), bit >> 3)
  writeFileSync(file, bytes, { flag: 'r+' })
  // Node cannot set nanoseconds.
  execFileSync('touch', ['-m', `--date=@${String(mtimeNs).replace(/\d{9}$/, '.$&')}`, file])
}
