/**
 * Joins the parts of lines. conmon writes a part for each read that ends inside a line, so the next part may follow in
 * another block or file, and after lines of the other stream. A joined line has the time of its end, as in Docker.
 */
import { LOOK_BACK_BYTES, MAX_LINE_BYTES } from '../../../runtime/log/messages.ts'
import { parseHeader } from './scan.ts'

/** Undefined stands for blocks that were skipped or are corrupt. */
export type BlockText = { readonly text: Buffer; readonly hasParts: boolean } | undefined

const NOTHING = Buffer.alloc(0)

export class LineJoiner {
  readonly #unfinished = new Map<string, { readonly header: string; readonly text: string }>()

  /** Returns the lines that end in this block. */
  join(block: BlockText): Buffer {
    if (block === undefined) this.#unfinished.clear()
    const { text = NOTHING, hasParts = false } = block ?? {}
    const continues = this.#unfinished.keys().some((stream) => text.includes(` ${stream} `))
    if (!continues && !(hasParts && text.includes(' P '))) return text
    const records = text.toString('latin1').split('\n').slice(0, -1)
    return Buffer.from(records.map((record) => this.#add(record)).join(''), 'latin1')
  }

  /** Returns one part for each line that has not ended. */
  rest(): Buffer {
    const records = [...this.#unfinished.values()].map(({ header, text }) => `${header}${text}\n`)
    return Buffer.from(records.sort().join(''), 'latin1')
  }

  #add(record: string): string {
    const [header = '', , , , stream = '', tag] = parseHeader(record, 0) ?? []
    const text = `${this.#unfinished.get(stream)?.text ?? ''}${record.slice(header.length)}`
    this.#unfinished.delete(stream)
    if (tag !== 'P' || text.length >= MAX_LINE_BYTES) return `${header}${text}\n`
    this.#unfinished.set(stream, { header, text })
    return ''
  }
}

/** Yields the whole lines of each block. With `withRest`, the lines that have not ended follow. */
export async function* joinForwards(blocks: AsyncIterable<BlockText>, withRest: boolean): AsyncGenerator<Buffer> {
  const joiner = new LineJoiner()
  for await (const block of blocks) yield joiner.join(block)
  if (withRest) yield joiner.rest()
}

/** Does the same for blocks that come newest first. Each waits until the blocks before it have been read. */
export async function* joinBackwards(blocks: AsyncIterable<BlockText>, withRest: boolean): AsyncGenerator<Buffer> {
  const waiting: BlockText[] = []
  let addsRest = withRest
  const release = (kept: number): Buffer[] => {
    const joiner = new LineJoiner()
    const joined = [...waiting.map((block) => joiner.join(block)), addsRest ? joiner.rest() : NOTHING]
    addsRest = false
    waiting.length = kept
    return joined.slice(kept).reverse()
  }
  for await (const block of blocks) {
    waiting.unshift(block)
    let bytes = 0
    const kept = waiting.findIndex((each) => (bytes += each?.text.length ?? 0) >= LOOK_BACK_BYTES) + 1
    // The kept blocks are joined again, so at least as many others are released.
    if (kept > 0 && 2 * kept <= waiting.length) yield* release(kept)
  }
  yield* release(0)
}
