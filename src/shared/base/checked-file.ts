/**
 * Protects stored data against a disk that returns other bytes than were written.
 *
 * A record that the node can do without, or fetch again, carries a checksum (`checkedJson`). A small file that nobody
 * can replace, such as the node's key, gets a spare copy (`writeWithSpare`). In both cases, earlier versions and other
 * programs can still read the file.
 */
import { closeSync, fstatSync, openSync, readFileSync, rmSync, statSync, type BigIntStats } from 'node:fs'
import { rm, stat } from 'node:fs/promises'
import { crc32 } from 'node:zlib'
import { bestEffortSync } from './best-effort.ts'
import { writeDurably, writeDurablySync } from './durable-file.ts'
import { dataLoss, systemErrorCode, unlessMalformed } from './errors.ts'
import { readRecord } from './read-state.ts'

const CHECKSUM_FIELD = ',"crc32":'

/** Returns an object as JSON, with a checksum as its last field. The object must have at least one field. */
export function checkedJson(value: object): string {
  const fields = JSON.stringify(value).slice(0, -1)
  return `${fields}${CHECKSUM_FIELD}${String(crc32(fields))}}`
}

/** Reads `checkedJson`, or the plain JSON of earlier versions. @throws SyntaxError, or `wrong-checksum` */
export function parseCheckedJson(text: string): unknown {
  const { crc32: checksum, ...value } = JSON.parse(text) as { readonly crc32?: unknown }
  if (checksum !== undefined && checksum !== crc32(text.slice(0, text.lastIndexOf(CHECKSUM_FIELD))))
    throw dataLoss('wrong-checksum', 'the record does not match its checksum')
  return value
}

interface FileVersion {
  readonly text: string
  /** Changes when any program writes the file, but not when the disk corrupts it. */
  readonly stamp: string
}

const formatStamp = ({ ino, size, mtimeNs }: BigIntStats): string => [ino, size, mtimeNs].join()
const spareOf = (path: string): string => `${path}.spare`

/** Writes a file with `writeDurably`, and keeps a copy in `<path>.spare` if the disk has room for it. */
export async function writeWithSpare(path: string, text: string): Promise<void> {
  await writeDurably(path, text)
  const spare = checkedJson({ text, stamp: formatStamp(await stat(path, { bigint: true })) })
  // If the new spare cannot be written, remove the old one. It may hold a key in plain text that is now encrypted.
  // eslint-disable-next-line essaim/no-discarded-errors -- the next read renews the spare
  await writeDurably(spareOf(path), spare).catch(() => rm(spareOf(path), { force: true }))
}

/** Does the same as `writeWithSpare`, synchronously. */
export function writeWithSpareSync(path: string, text: string): void {
  writeDurablySync(path, text)
  renewSpare(path, { text, stamp: formatStamp(statSync(path, { bigint: true })) })
}

/**
 * Returns the text of a file, or undefined if it does not exist. Repairs a corrupt file from its spare, and a corrupt
 * or missing spare from the file. If a user or an earlier version has changed the file, its stamp differs from the
 * spare's. The spare is then renewed, but only from a file that `isValid` accepts.
 *
 * @throws the system's error if neither the file nor a current spare can be read
 */
export function readWithSpare(path: string, isValid: (text: string) => boolean = isJsonDocument): string | undefined {
  const file = readVersionOrSpare(path)
  if (file === undefined) return undefined
  const isFileValid = isValid(file.text)
  let spare: FileVersion | undefined
  try {
    spare = readSpare(path)
  } catch (error) {
    // The spare may be intact, so it stays.
    if (isFileValid) return file.text
    throw error
  }
  if (spare === undefined || (spare.stamp !== file.stamp && isFileValid)) {
    if (isFileValid) renewSpare(path, file)
    return file.text
  }
  const { text } = spare
  if (text !== file.text) bestEffortSync('repair a file from its spare', () => repair(path, text))
  return text
}

/** Unlike `renewSpare`, this never leaves the file without a spare. */
function repair(path: string, text: string): void {
  writeDurablySync(path, text)
  writeDurablySync(spareOf(path), checkedJson({ text, stamp: formatStamp(statSync(path, { bigint: true })) }))
}

const isJsonDocument = (text: string): boolean => unlessMalformed((): unknown => JSON.parse(text)) instanceof Object

/** Removes a file and its spare. Neither has to exist. */
export async function removeWithSpare(path: string): Promise<void> {
  await rm(spareOf(path), { force: true })
  await rm(path, { force: true })
}

function readVersionOrSpare(path: string): FileVersion | undefined {
  try {
    return readVersion(path)
  } catch (error) {
    const spare = readSpare(path)
    if (spare === undefined) throw error
    if (spare.stamp === formatStamp(statSync(path, { bigint: true }))) return spare
    throw error
  }
}

function readVersion(path: string): FileVersion | undefined {
  let descriptor: number | undefined
  try {
    descriptor = openSync(path, 'r')
    return { text: readFileSync(descriptor, 'utf8'), stamp: formatStamp(fstatSync(descriptor, { bigint: true })) }
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return undefined
    throw error
  } finally {
    if (descriptor !== undefined) closeSync(descriptor)
  }
}

function readSpare(path: string): FileVersion | undefined {
  return readRecord(spareOf(path), (text) => parseCheckedJson(text) as FileVersion).value
}

function renewSpare(path: string, version: FileVersion): void {
  // The next read tries again.
  bestEffortSync('renew the spare of a file', () => {
    rmSync(spareOf(path), { force: true })
    writeDurablySync(spareOf(path), checkedJson(version))
  })
}
