/** Draws a stack's parts in columns. All rows have one height, so the lines need no measuring. */
import { Fragment } from 'preact'
import { State } from '../../ui/index.ts'
import type { Graph, Part } from './graph.ts'

/**
 * Returns the row of each part, by its key, for each column. A part stands beside its first neighbour if there is room.
 */
function placeRows(graph: Graph): readonly ReadonlyMap<string, number>[] {
  const placed: Map<string, number>[] = []
  for (const [column, { parts }] of graph.entries()) {
    const rows = new Map<string, number>()
    let free = 0
    for (const { key } of parts) {
      const source = graph[column - 1]?.parts.find(({ next }) => next.includes(key))
      const row = Math.max(free, placed[column - 1]?.get(source?.key ?? '') ?? 0)
      rows.set(key, row)
      free = row + 1
    }
    placed.push(rows)
  }
  return placed
}

export function Diagram({ graph }: { readonly graph: Graph }) {
  const rows = placeRows(graph)
  const height = 1 + Math.max(...rows.flatMap((each) => [...each.values()]))
  const toCurves = (column: number, { key, next }: Part) =>
    next.map((target) => {
      const from = (rows[column]?.get(key) ?? 0) + 0.5
      const to = (rows[column + 1]?.get(target) ?? 0) + 0.5
      return <path d={`M0 ${from}C.5 ${from} .5 ${to} 1 ${to}`} />
    })
  return (
    <div class="diagram" style={{ '--rows': height }}>
      {graph.map(({ title, parts }, column) => (
        <Fragment key={title}>
          <section>
            <h2>{title}</h2>
            <ul>
              {parts.map((part) => (
                <li key={part.key} style={{ '--row': 1 + (rows[column]?.get(part.key) ?? 0) }}>
                  <Box
                    part={part}
                    targets={graph[column + 1]?.parts.filter(({ key }) => part.next.includes(key)) ?? []}
                  />
                </li>
              ))}
            </ul>
          </section>
          {column + 1 < graph.length && (
            <svg viewBox={`0 0 1 ${height}`} preserveAspectRatio="none" aria-hidden="true">
              {parts.map((part) => toCurves(column, part))}
            </svg>
          )}
        </Fragment>
      ))}
    </div>
  )
}

function Box({
  part: { title, detail, url, state },
  targets,
}: {
  readonly part: Part
  readonly targets: readonly Part[]
}) {
  return (
    <div class="diagram-part">
      <strong title={title}>{url ? <a href={url}>{title}</a> : title}</strong>
      {detail && (
        <span class="muted small" title={detail}>
          {detail}
        </span>
      )}
      {state && <State tone={state.tone}>{state.text}</State>}
      {targets.length > 0 && (
        <span class="diagram-next muted small">
          {state ? 'Uses' : 'Leads to'} {targets.map((each) => each.title).join(', ')}
        </span>
      )}
    </div>
  )
}
