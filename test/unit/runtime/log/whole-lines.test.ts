import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import type { LogLine } from '../../../../src/runtime/log/format.ts'
import { wholeLines } from '../../../../src/runtime/log/index.ts'

const STREAMS = ['stdout', 'stderr'] as const
type Part = readonly [stream: LogLine['stream'], text: string]

const PART = fc.tuple(fc.constantFrom(...STREAMS), fc.stringMatching(/^([a-z]{1,6}\n?|\n)$/))
const BATCHES = fc.array(fc.array(PART))

/** The nth part has the time n. As a reader of a log does, it overwrites each batch when the next one is requested. */
async function* read(batches: readonly (readonly Part[])[]): AsyncGenerator<readonly LogLine[]> {
  let timestampNs = 0n
  for (const parts of batches) {
    const batch = parts.map(([stream, text]) => ({ stream, timestampNs: (timestampNs += 1n), line: Buffer.from(text) }))
    yield batch
    for (const { line } of batch) line.fill('#')
  }
}

async function join(batches: readonly (readonly Part[])[], maxBytes: number, untilNs?: bigint): Promise<Part[]> {
  const joined: Part[] = []
  for await (const lines of wholeLines(read(batches), maxBytes, untilNs))
    joined.push(...lines.map(({ stream, line }): Part => [stream, line.toString()]))
  return joined
}

const textsOf = (parts: readonly Part[], name: Part[0]): string[] =>
  parts.filter(([stream]) => stream === name).map(([, text]) => text)

test('each line of a stream is yielded whole, wherever its parts and batches end', () =>
  fc.assert(
    fc.property(BATCHES, async (batches) => {
      const joined = await join(batches, Infinity)
      for (const stream of STREAMS) {
        const written = textsOf(batches.flat(), stream).join('')
        assert.deepEqual(textsOf(joined, stream), written.match(/.*\n|.+/g) ?? [])
      }
    }),
  ))

test('no byte is added or dropped when long lines are divided', () =>
  fc.assert(
    fc.property(BATCHES, fc.nat(12), async (batches, maxBytes) => {
      const joined = await join(batches, maxBytes)
      for (const stream of STREAMS)
        assert.equal(textsOf(joined, stream).join(''), textsOf(batches.flat(), stream).join(''))
    }),
  ))

test('a line that ends after the requested time is left out with its beginning', async () => {
  const parts = ['one\n', 't', 'wo\n'].map((text): Part => ['stdout', text])
  assert.deepEqual(textsOf(await join([parts], Infinity, 2n), 'stdout'), ['one\n'])
  assert.deepEqual(textsOf(await join([parts], Infinity, 3n), 'stdout'), ['one\n', 'two\n'])
})
