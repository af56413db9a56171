/**
 * Handles file names as byte strings, in which each character is one byte. Linux allows any bytes in file names, and a
 * name that is not UTF-8 would be lost as text.
 */
import { opendirSync } from 'node:fs'
import { setImmediate } from 'node:timers/promises'

/** After this many entries of a tree, other work can run. They take a few milliseconds. */
export const ENTRIES_PER_BATCH = 32

/** Most names are ASCII and need no conversion. */
const NOT_ASCII = /[^ -~]/

/** Converts text to a byte string. */
export const toBytes = (text: string): string => (NOT_ASCII.test(text) ? Buffer.from(text).toString('latin1') : text)

/** Converts a byte string to text, for messages. */
export const toText = (bytes: string): string =>
  NOT_ASCII.test(bytes) ? Buffer.from(bytes, 'latin1').toString() : bytes

/** Returns the path of an entry in an open directory. It replaces the two arguments of openat(2). */
export const within = (directory: number, name: string): Buffer =>
  Buffer.from(`/proc/self/fd/${directory}/${name}`, 'latin1')

/**
 * Yields the names in an open directory as byte strings. Reads them one by one and lets other work run in between, so
 * that a large directory neither fills the memory nor blocks the thread.
 */
export async function* readEntries(directory: number): AsyncGenerator<string> {
  const entries = opendirSync(`/proc/self/fd/${directory}`, { encoding: 'latin1' })
  try {
    for (let entry = entries.readSync(), count = 0; entry !== null; entry = entries.readSync(), count += 1) {
      if (count % ENTRIES_PER_BATCH === 0) await setImmediate()
      yield entry.name
    }
  } finally {
    entries.closeSync()
  }
}
