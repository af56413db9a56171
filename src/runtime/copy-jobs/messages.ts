/** Reads the messages between essaimd and the helper. */
import type { Readable } from 'node:stream'
import { internalError } from '../../shared/base/errors.ts'

/**
 * Yields one JSON value for each line. `node:readline` has no limit, and also ends a line at U+2028 in a file's name.
 *
 * @throws internal `file-job-lost`; the stream's error
 */
export async function* readMessages(input: Readable, maxLength = Infinity): AsyncGenerator {
  let line = ''
  for await (const text of input.setEncoding('utf8') as AsyncIterable<string>) {
    const [first = '', ...others] = text.split('\n')
    line += first
    if (line.length > maxLength) throw internalError('file-job-lost', 'the report of a copy is too long')
    for (const next of others) {
      yield JSON.parse(line)
      line = next
    }
  }
}
