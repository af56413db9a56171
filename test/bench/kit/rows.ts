/** What a benchmark prints. */

export interface Row {
  readonly name: string
  readonly value: number
  readonly unit: string
  /** The peer's value in the same unit, measured in the same run; null when there is none. */
  readonly peer: number | null
  /** Above 1, Essaim is better than the peer. With alternating rounds, it is the median of the rounds' ratios. */
  readonly ratio: number | null
  /** The size of the cluster, if the benchmark measures the same at several sizes. */
  readonly size?: { readonly share: number; readonly label: string } | undefined
}

export function row(
  name: string,
  value: number,
  unit: string,
  peer: number | null = null,
  ratio = peer === null ? null : peer / value,
): Row {
  return {
    name,
    value: rounded(value),
    unit,
    peer: peer === null ? null : rounded(peer),
    ratio: ratio === null ? null : Number(ratio.toFixed(2)),
  }
}

/** Rounds to three significant digits, or four from 1,000 on. */
function rounded(value: number): number {
  return Number(value.toPrecision(value >= 1000 ? 4 : 3))
}

export function print(rows: readonly Row[]): void {
  if (process.argv.includes('--json')) {
    for (const each of rows) process.stdout.write(`${JSON.stringify(each)}\n`)
    return
  }
  const nameOf = ({ name, size }: Row): string => (size ? `${size.label}: ${name}` : name)
  const width = Math.max(...rows.map((each) => nameOf(each).length))
  process.stdout.write(`${''.padEnd(width)} ${'ours'.padStart(10)} ${'peer'.padStart(10)} ${'unit'.padEnd(8)} ratio\n`)
  for (const each of rows) {
    const { value, unit, peer, ratio } = each
    process.stdout.write(
      `${nameOf(each).padEnd(width)} ${String(value).padStart(10)} ${String(peer ?? '').padStart(10)} ${unit.padEnd(8)} ${String(ratio ?? '')}\n`,
    )
  }
}

export function median(values: readonly number[]): number {
  const sorted = values.toSorted((left, right) => left - right)
  const middle = sorted.length >> 1
  const upper = sorted[middle]
  if (upper === undefined) throw new Error('no values')
  return sorted.length % 2 === 1 ? upper : (upper + (sorted[middle - 1] ?? upper)) / 2
}

/** Returns the median of the rounds' ratios. So a busy period of the machine affects both sides. */
export function ratioOf(peer: readonly number[], ours: readonly number[]): number {
  return median(ours.map((value, at) => (peer[at] ?? Number.NaN) / value))
}
