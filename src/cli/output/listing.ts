/**
 * Formats lists for `--format`: `table`, `table TEMPLATE`, `json`, or a template for each row. Follows docker/cli,
 * cli/command/formatter.
 */
import type { Stringer } from '../../shared/syntax/template/functions.ts'
import type { Cli, OptionValues } from '../command.ts'
import { compileTemplate, formatJson } from './template.ts'
import { renderTable } from './table.ts'

/**
 * The value of a cell. JSON shows numbers, booleans, lists and null unquoted. A function is a method that templates
 * can call with one argument; JSON omits it.
 */
export type Cell = string | number | boolean | null | readonly object[] | Stringer | ((argument: string) => string)

/** Maps each name that a template can use to the column's header and the cell's value. */
export type Fields<Row> = Readonly<
  Record<string, readonly [header: string | ((argument: string) => string), cell: (row: Row) => Cell]>
>

export interface ListingOptions<Row> {
  readonly fields: Fields<Row>
  /** Template for `table` when the user gives none: `{{.ID}}\t{{.Name}}`. */
  readonly columns: string
  readonly format?: string | undefined
  /** With this function, only its result is printed, one per line. */
  readonly quiet?: ((row: Row) => string) | undefined
}

/** Returns the output of a list command. */
export function renderListing<Row>(rows: readonly Row[], options: ListingOptions<Row>): string {
  const { format = 'table', fields, quiet } = options
  if (quiet !== undefined && (options.format === undefined || options.format === ''))
    return rows.map((row) => `${quiet(row)}\n`).join('')
  if (format === 'json') return rows.map((row) => `${formatJson(toCells(row, fields))}\n`).join('')
  const columns = /^table\s*/.exec(format)
  if (columns === null) {
    const template = compileTemplate(unescape(format), { strict: 'fields' })
    return rows.map((row) => `${template.execute(toCells(row, fields))}\n`).join('')
  }
  const chosen = format.slice(columns[0].length)
  const template = compileTemplate(unescape(chosen === '' ? options.columns : chosen), { strict: 'fields' })
  const headers = Object.fromEntries(Object.entries(fields).map(([name, [header]]) => [name, header]))
  return renderTable(
    [headers, ...rows.map((row) => toCells(row, fields))].map((texts) => template.execute(texts).split('\t')),
  )
}

/**
 * Returns a row's cells sorted by name, because Go prints maps in this order. Each is computed when it is read: a table
 * shows few of them, and some are slow.
 */
function toCells<Row>(row: Row, fields: Fields<Row>): Readonly<Record<string, Cell>> {
  const cells = {}
  for (const [name, [, cell]] of Object.entries(fields).sort(([a], [b]) => (a < b ? -1 : 1)))
    Object.defineProperty(cells, name, { enumerable: true, get: () => cell(row) })
  return cells
}

/** Replaces `\t` and `\n` by a tab and a line feed, as Docker does. A shell does not replace them. */
function unescape(format: string): string {
  return format.replace(/\\t/g, '\t').replace(/\\n/g, '\n')
}

/** Prints a list as the flags `--format` and `--quiet` ask. Returns the exit status. */
export function printListing<Row>(
  cli: Pick<Cli, 'stdout'>,
  flags: OptionValues,
  rows: readonly Row[],
  { fields, columns, quiet }: Omit<ListingOptions<Row>, 'format'>,
): number {
  const format = flags['format'] as string | undefined
  cli.stdout.write(renderListing(rows, { fields, columns, format, quiet: flags['quiet'] === true ? quiet : undefined }))
  return 0
}
