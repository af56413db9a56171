/** The map of the cluster: each node is a piece of honeycomb, and each task is a cell. */
import type { ComponentChildren } from 'preact'
import { useEffect, useMemo, useRef } from 'preact/hooks'
import type { Node } from '../../../../src/shared/api-types/cluster.ts'
import type { NodeUsage } from '../../../../src/shared/api-types/metrics.ts'
import { formatBytes } from '../../../../src/shared/base/units.ts'
import { href, navigate } from '../../app/router.ts'
import { useUsage } from '../../data/cluster.ts'
import { Store, useStore } from '../../data/store.ts'
import { compareNames, describeNode, formatCores, Meter, nodeNameOf, State } from '../../ui/index.ts'
import { toCells, type MapFacts } from './cells.ts'
import { assignPlaces, planCombSize, type Cell, type CombSize } from './comb.ts'
import { Honeycomb } from './honeycomb.tsx'
import { useIsNearWindow } from './near-window.ts'

/** Above this number, nodes are drawn smaller. */
const MANY_NODES = 12
/** Above this number, only the cells near the window are drawn. A smaller map is complete, also in print. */
const MANY_CELLS = 500

type Combs = ReadonlyMap<string, readonly (Cell | undefined)[]>

/** The cell under the pointer. It is no state of the map, so that pointing draws no comb again. */
const pointed = new Store<SVGElement | null>(null)
const findCell = ({ target }: Event) => (target as Element).closest<SVGElement>('[data-task]')

/** Returns the cells of each node in their places. */
function useCombs({ nodes, services, tasks, problems }: MapFacts): Combs {
  const last = useRef<Combs>(new Map())
  return useMemo(() => {
    const combs = [...toCells({ nodes, services, tasks, problems })].map(([nodeId, cells]) => {
      const byId = new Map(cells.map((cell) => [cell.taskId, cell]))
      const places = assignPlaces(last.current.get(nodeId)?.map((cell) => cell?.taskId) ?? [], [...byId.keys()])
      return [nodeId, places.map((id) => byId.get(id ?? ''))] as const
    })
    return (last.current = new Map(combs))
  }, [nodes, services, tasks, problems])
}

export function ClusterMap(facts: MapFacts) {
  const combs = useCombs(facts)
  const usage = new Map(useUsage().data?.Nodes.map((node) => [node.ID, node]))
  const size = planCombSize(Math.max(0, ...[...combs.values()].map(({ length }) => length)))
  const nodes = facts.nodes.toSorted((a, b) => compareNames(nodeNameOf(a), nodeNameOf(b)))
  const homeless = combs.get('')
  const isLarge = (nodes.length + (homeless ? 1 : 0)) * size.columns * size.rows > MANY_CELLS
  const onClick = (event: Event): void => {
    const service = findCell(event)?.dataset['service']
    if (service !== undefined) navigate(href('services', service))
  }
  return (
    <div
      class={`map ${nodes.length > MANY_NODES ? 'crowded' : ''}`}
      onPointerOver={(event) => pointed.set(findCell(event))}
      onPointerLeave={() => pointed.set(null)}
      onClick={onClick}
    >
      {nodes.map((node) => (
        <CombCard
          key={node.ID}
          look={`tone-${describeNode(node).tone}`}
          head={<NodeHead node={node} />}
          cells={combs.get(node.ID) ?? []}
          size={size}
          isLazy={isLarge}
        >
          <NodeMeters node={node} usage={usage.get(node.ID)} />
        </CombCard>
      ))}
      {homeless && (
        <CombCard look="homeless" head={<h3>Waiting for a node</h3>} cells={homeless} size={size} isLazy={isLarge}>
          <p class="muted small">No node can take these tasks now. Their service says why.</p>
        </CombCard>
      )}
      <Tooltip combs={combs} />
    </div>
  )
}

interface CombCardProps {
  /** A class of overview.css. */
  readonly look: string
  readonly head: ComponentChildren
  readonly cells: readonly (Cell | undefined)[]
  readonly size: CombSize
  /** Draws the cells only near the window. Texts and links are always there, for the keyboard and for searching. */
  readonly isLazy: boolean
  readonly children: ComponentChildren
}

function CombCard({ look, head, cells, size, isLazy, children }: CombCardProps) {
  const card = useRef<HTMLDivElement>(null)
  const isNear = useIsNearWindow(card)
  return (
    <div ref={card} class={`card map-node ${look}`}>
      {head}
      <Honeycomb cells={cells} drawsCells={isNear || !isLazy} {...size} />
      {children}
    </div>
  )
}

function NodeHead({ node }: { readonly node: Node }) {
  const { tone, text } = describeNode(node)
  const role = node.ManagerStatus?.Leader ? 'leader' : node.Spec.Role
  return (
    <div class="map-head">
      <h3>
        <a href={href('nodes', node.ID)}>{nodeNameOf(node)}</a>
      </h3>
      <span class="muted small">{tone === 'ok' ? role : <State tone={tone}>{text}</State>}</span>
    </div>
  )
}

function NodeMeters({ node, usage }: { readonly node: Node; readonly usage: NodeUsage | undefined }) {
  const { NanoCPUs = 0, MemoryBytes = 0 } = node.Description.Resources
  const { Used, Reserved } = usage ?? {}
  return (
    <div class="map-meters">
      <Meter label="CPU" used={Used?.Cpu} reserved={Reserved?.Cpu ?? 0} total={NanoCPUs / 1e9} format={formatCores} />
      <Meter
        label="Memory"
        used={Used?.Memory}
        reserved={Reserved?.Memory ?? 0}
        total={MemoryBytes}
        format={formatBytes}
      />
    </div>
  )
}

/** Names the task under the pointer, and marks all cells of its service. */
function Tooltip({ combs }: { readonly combs: Combs }) {
  const element = useStore(pointed)
  const { task, service } = element?.dataset ?? {}
  useEffect(() => () => pointed.set(null), [])
  useEffect(() => {
    const kin = service === undefined ? [] : document.querySelectorAll(`.cell[data-service="${CSS.escape(service)}"]`)
    for (const cell of kin) cell.setAttribute('data-kin', '')
    return () => kin.forEach((cell) => cell.removeAttribute('data-kin'))
  }, [service, combs])
  const cell = [...combs.values()].flat().find((each) => each !== undefined && each.taskId === task)
  if (element === null || cell === undefined) return null
  const { left, top, width } = element.getBoundingClientRect()
  return (
    <div class="map-tooltip" style={{ left: `${left + width / 2}px`, top: `${top}px` }}>
      <strong>{cell.name}</strong>
      {cell.doing}
    </div>
  )
}
