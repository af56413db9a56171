/** Reads the small files that a user names, such as env files, keys and Compose files. */
import { closeSync, openSync, readSync } from 'node:fs'
import type { Readable } from 'node:stream'
import { Allowance } from '../shared/base/allowance.ts'
import { invalidArgument } from '../shared/base/errors.ts'
import { decodeText, hasInvalidBytes, invalidEncoding } from '../shared/base/text.ts'

/** Far more than people write. A larger file is refused, because it is a dump or an archive with the wrong name. */
const MAX_FILE_MIB = 4
const CHUNK_BYTES = 64 << 10

const createAllowance = (name: string): Allowance =>
  new Allowance(MAX_FILE_MIB << 20, () =>
    invalidArgument('file-too-large', `${name} is larger than ${MAX_FILE_MIB} MiB`),
  )

/** @throws invalid-argument `file-too-large`; the system's error */
export function readSmallFile(path: string): Buffer {
  // A pipe or a device has no size, so the bytes are counted.
  const bytes = createAllowance(path)
  const chunks: Buffer[] = []
  const file = openSync(path, 'r')
  try {
    const buffer = Buffer.allocUnsafe(CHUNK_BYTES)
    for (let length = readSync(file, buffer); length > 0; length = readSync(file, buffer)) {
      bytes.spend(length)
      chunks.push(Buffer.copyBytesFrom(buffer, 0, length))
    }
    return Buffer.concat(chunks)
  } finally {
    closeSync(file)
  }
}

/** @throws see `readSmallFile` */
export const readTextFile = (path: string): string => decodeText(readSmallFile(path))

/** Reads standard input to its end. @throws invalid-argument `file-too-large` */
export async function readTextInput(stdin: Readable): Promise<string> {
  const bytes = createAllowance('standard input')
  const chunks: Buffer[] = []
  for await (const chunk of stdin as AsyncIterable<Buffer | string>) {
    bytes.spend(chunk.length)
    chunks.push(Buffer.from(chunk))
  }
  return decodeText(Buffer.concat(chunks))
}

/**
 * Reads a file that is one value, such as a password.
 *
 * @param path `-` for standard input
 * @throws invalid-argument `text-encoding`; see `readSmallFile`
 */
export async function readValueFile(path: string, stdin: Readable): Promise<string> {
  const text = path === '-' ? await readTextInput(stdin) : readTextFile(path)
  if (hasInvalidBytes(text)) throw invalidEncoding(path === '-' ? 'standard input' : path)
  return text
}
