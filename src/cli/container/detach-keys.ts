/** The key sequence that detaches the terminal from a running container. The default is Ctrl-P Ctrl-Q. */
import { invalidArgument } from '../../shared/base/errors.ts'

const DEFAULT_KEYS = 'ctrl-p,ctrl-q'

/** The codes of control keys other than `ctrl-a` to `ctrl-z`, which are 1 to 26. */
const SPECIAL: Readonly<Record<string, number>> = {
  'ctrl-@': 0,
  'ctrl-[': 27,
  'ctrl-\\': 28,
  'ctrl-]': 29,
  'ctrl-^': 30,
  'ctrl-_': 31,
}

/**
 * Parses a key sequence.
 * @throws invalid-argument `detach-keys` for an unknown key
 */
export function parseDetachKeys(text: string | undefined): Buffer {
  const keys = text === undefined || text === '' ? DEFAULT_KEYS : text
  return Buffer.from(
    keys.split(',').map((key) => {
      const code =
        key.length === 1
          ? key.charCodeAt(0)
          : (SPECIAL[key] ?? (/^ctrl-[a-z]$/.test(key) ? key.charCodeAt(5) - 96 : undefined))
      if (code === undefined)
        throw invalidArgument('detach-keys', `invalid detach keys (${keys}): Unknown character: '${key}'`)
      return code
    }),
  )
}

export interface DetachScanner {
  /** Returns the data to send to the container. `detached` is true once the whole sequence was pressed. */
  feed(chunk: Buffer): { readonly data: Buffer; readonly detached: boolean }
}

/** Creates a scanner. It holds back the beginning of the sequence until the next key is known. */
export function createDetachScanner(keys: Buffer): DetachScanner {
  let matched = 0
  return {
    feed(chunk) {
      const out: number[] = []
      for (const byte of chunk) {
        if (byte === keys[matched]) {
          matched += 1
          if (matched === keys.length) return { data: Buffer.from(out), detached: true }
          continue
        }
        out.push(...keys.subarray(0, matched))
        matched = byte === keys[0] ? 1 : 0
        if (matched === 0) out.push(byte)
      }
      return { data: Buffer.from(out), detached: false }
    },
  }
}
