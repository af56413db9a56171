/**
 * Writes results into a Markdown page. Pure. Each generated part lies between two comments:
 *
 *     <!-- bench: start --rounds 5; peer: dockerd 26.1; without: CPU -->
 *     <!-- end -->
 *
 * `bench` has the arguments of the benchmark. `peer` names the other column; `beside` does so for one that is no
 * competitor. `without` is a regular expression for the rows that the page leaves out. The parts `run`,
 * `start-times` and `cluster-times` are summaries.
 */
import { plotGrowth, plotRatios } from './plots.ts'
import type { Row } from './rows.ts'

const PART = /^( *<!-- (.+?) -->\n)[^]*?^( *<!-- end -->)/gm
const BENCH = /^bench: ([^;]+)(?:; (peer|beside): ([^;]+))?(?:; without: (.+))?$/

export interface Section {
  /** The text of its first comment. */
  readonly head: string
  readonly args: readonly string[]
  readonly other: string | undefined
  readonly isPeer: boolean
  readonly without: string | undefined
}

export function listSections(page: string): readonly Section[] {
  return [...page.matchAll(PART)].flatMap(([, , head = '']) => {
    const [, command, kind, other, without] = BENCH.exec(head) ?? []
    return command === undefined ? [] : { head, args: command.split(' '), other, isPeer: kind === 'peer', without }
  })
}

/** Replaces the parts whose first comments are keys of `texts`. */
export function replaceParts(page: string, texts: ReadonlyMap<string, string>): string {
  return page.replaceAll(PART, (whole, first: string, head: string, last: string) =>
    texts.has(head) ? `${first}${texts.get(head) ?? ''}\n${last}` : whole,
  )
}

const formatValue = (value: number | null | undefined, unit: string): string =>
  value == null
    ? ''
    : `${value.toLocaleString('en-US', { maximumSignificantDigits: value < 1_000 ? 3 : 4 })} ${unit}`.trim()

function formatTable(head: readonly string[], lines: readonly (readonly string[])[]): string {
  const format = (cells: readonly string[]): string => `| ${cells.map((cell) => cell.trim()).join(' | ')} |`
  return ['', format(head), `|${'---|'.repeat(head.length)}`, ...lines.map(format), ''].join('\n')
}

/** Returns the rows that the page shows. */
export function selectRows(rows: readonly Row[], { without }: Section): readonly Row[] {
  return without === undefined ? rows : rows.filter(({ name }) => !new RegExp(without).test(name))
}

export function formatRows(rows: readonly Row[], { other, isPeer }: Section): string {
  const sizes = [...new Set(rows.flatMap(({ size }) => size?.label ?? []))]
  if (sizes.length > 0) {
    const series = [...Map.groupBy(rows, ({ name }) => name)]
    const lines = series.map(([name, points]) => [name, ...points.map(({ value, unit }) => formatValue(value, unit))])
    return formatTable(['', ...sizes], lines)
  }
  const lines = rows.map(({ name, value, unit, peer, ratio }) => {
    const compared = [formatValue(peer, unit), isPeer && ratio && ratio < 1 ? `**${ratio}**` : String(ratio ?? '')]
    return [name, formatValue(value, unit), ...(other === undefined ? [] : compared)]
  })
  return formatTable(['', 'Essaim', ...(other === undefined ? [] : [other, 'Ratio'])], lines)
}

/** Returns undefined if the rows have neither sizes nor a peer. */
export function plotRows(rows: readonly Row[], { other = '', isPeer }: Section): string | undefined {
  if (rows.some(({ size }) => size)) return plotGrowth(rows)
  return isPeer && rows.filter(({ ratio }) => ratio).length > 1 ? plotRatios(rows, other) : undefined
}

function formatBesidePeer(rows: readonly Row[], rowName: string, peer: string): string {
  const found = rows.find(({ name }) => name === rowName)
  if (found?.peer == null) throw new Error(`the benchmark has no row "${rowName}" with a peer`)
  const format = (value: number): string => `${Number(value.toPrecision(2))} ${found.unit}`
  return `${format(found.value)} (${peer}: ${format(found.peer)})`
}

/** Returns the README's sentences about the benchmark `start`. */
export function formatStartTimes(rows: readonly Row[], peer: string): string {
  const run = formatBesidePeer(rows, 'docker run --rm busybox true', peer)
  const fifty = formatBesidePeer(rows, 'service create --replicas 50 to all running', peer)
  return `  On one node, \`docker run\` takes ${run}. Fifty replicas of a service run after ${fifty}.`
}

/** Returns the README's sentences about the benchmark `cluster`, at its default size. */
export function formatClusterTimes(rows: readonly Row[]): string {
  const quote = (rowName: string): string => formatBesidePeer(rows, rowName, 'Swarm')
  return [
    `  On five nodes that share one machine, ten stacks deploy in ${quote('deploy all stacks')} and update in ${quote('update all stacks')}.`,
    `  When they are idle, the leader's CPU time is ${quote('idle leader: CPU')}, and a worker's ${quote('idle worker: CPU')}.`,
  ].join('\n')
}
