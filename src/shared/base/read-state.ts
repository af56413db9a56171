/**
 * Reads a node's records, `/proc` and cgroups. A result says that something is there, absent or corrupt.
 *
 * Every other failure, such as EIO, EMFILE or ENOMEM, is thrown, because it says nothing about the file. The state is
 * then unknown: callers must delete nothing, kill nothing and start no second writer, and must try again later.
 */
import { readdirSync, readFileSync, statSync, type Stats } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { ignoreErrno, messageOf, unlessErrno } from './errors.ts'

/** ENOTDIR means that a parent is not a directory, so the path cannot exist. */
const ABSENT = ['ENOENT', 'ENOTDIR']
/** An open file fails with ESRCH once its process has exited, and with ENODEV once its cgroup is removed. */
const ABSENT_IN_KERNEL = [...ABSENT, 'ESRCH', 'ENODEV']

export type ReadResult<T> =
  | { readonly state: 'found'; readonly value: T }
  | { readonly state: 'absent'; readonly value?: undefined }
  | { readonly state: 'corrupt'; readonly value?: undefined; readonly reason: string }

/**
 * Converts the content of a file into a record, without any I/O. Throws or returns undefined if the content is corrupt.
 * It must accept the records of older versions, and unknown fields.
 */
export type RecordParser<T> = (text: string, bytes: Buffer) => T | undefined

/** Reads and parses a record. @throws the system's error if the file may exist, but cannot be read */
export function readRecord<T>(path: string, parse: RecordParser<T>): ReadResult<T> {
  return toResult(readBytesIfPresent(path), parse)
}

/** Does the same as `readRecord`, off the main thread. */
export async function readRecordAsync<T>(path: string, parse: RecordParser<T>): Promise<ReadResult<T>> {
  return toResult(await readFile(path).catch(ignoreErrno(...ABSENT)), parse)
}

function toResult<T>(bytes: Buffer | undefined, parse: RecordParser<T>): ReadResult<T> {
  if (bytes === undefined) return { state: 'absent' }
  try {
    const value = parse(bytes.toString(), bytes)
    if (value !== undefined) return { state: 'found', value }
    return { state: 'corrupt', reason: 'a field is missing or invalid' }
  } catch (error) {
    // The message of JSON.parse quotes the content, which may be secret.
    return { state: 'corrupt', reason: error instanceof SyntaxError ? 'it is not valid JSON' : messageOf(error) }
  }
}

/** Returns the bytes of a file, or undefined if it does not exist. */
export function readBytesIfPresent(path: string): Buffer | undefined {
  return unlessErrno(ABSENT, () => readFileSync(path))
}

/** Returns the text of a file, or undefined if it does not exist. */
export function readTextIfPresent(path: string): string | undefined {
  return unlessErrno(ABSENT, () => readFileSync(path, 'utf8'))
}

/** Returns the text of a file in `/proc`, `/sys` or a cgroup, or undefined if it, its process or its cgroup is gone. */
export function readKernelFile(path: string): string | undefined {
  return unlessErrno(ABSENT_IN_KERNEL, () => readFileSync(path, 'utf8'))
}

/**
 * Returns the names in a directory. A directory that does not exist has none, like the /proc directory of a process
 * that has exited.
 */
export function listIfPresent(directory: string): string[] {
  return unlessErrno([...ABSENT, 'ESRCH'], () => readdirSync(directory)) ?? []
}

/** Returns the status of a file, or undefined if it does not exist. Follows symbolic links. */
export function statIfPresent(path: string): Stats | undefined {
  return unlessErrno([...ABSENT, 'ESRCH'], () => statSync(path, { throwIfNoEntry: false }))
}

/** Returns whether a path exists. Unlike `existsSync`, it throws if it cannot tell. */
export function pathExists(path: string): boolean {
  return statIfPresent(path) !== undefined
}
