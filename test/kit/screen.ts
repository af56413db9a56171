/** Interprets a program's output as a terminal does, so that tests see what a person sees. */
import xterm from '@xterm/headless'

/** Characters of one style. */
export interface Span {
  readonly text: string
  /** The index in the terminal's palette. */
  readonly colour: number | undefined
  readonly isBold: boolean
  readonly isDim: boolean
}

export class Screen {
  readonly #terminal: xterm.Terminal

  constructor({ rows, columns }: { readonly rows: number; readonly columns: number }) {
    this.#terminal = new xterm.Terminal({ rows, cols: columns, allowProposedApi: true })
  }

  write(output: string): Promise<void> {
    return new Promise((resolve) => this.#terminal.write(output, resolve))
  }

  /** Returns all lines, also those that have scrolled out of the window. Wrapped lines are joined. */
  readText(): string {
    const { active } = this.#terminal.buffer
    const rows = Array.from({ length: active.length }, (_, y) => active.getLine(y))
    return rows
      .map((row) => `${row?.isWrapped ? '' : '\n'}${row?.translateToString(true) ?? ''}`)
      .join('')
      .trim()
  }

  /** Returns the rows in the window. */
  readWindow(): readonly (readonly Span[])[] {
    const { active } = this.#terminal.buffer
    return Array.from({ length: this.#terminal.rows }, (_, y) => toSpans(active.getLine(active.baseY + y)))
  }
}

function toSpans(row: xterm.IBufferLine | undefined): readonly Span[] {
  const cells = Array.from({ length: row?.length ?? 0 }, (_, x) => row?.getCell(x) ?? []).flat()
  const spans: Span[] = []
  for (const cell of cells.filter((each) => each.getChars() !== '')) {
    const colour = cell.isFgPalette() ? cell.getFgColor() : undefined
    const span = { text: cell.getChars(), colour, isBold: cell.isBold() !== 0, isDim: cell.isDim() !== 0 }
    const last = spans.at(-1)
    if (last && last.colour === colour && last.isBold === span.isBold && last.isDim === span.isDim)
      spans[spans.length - 1] = { ...last, text: last.text + span.text }
    else spans.push(span)
  }
  return spans
}
