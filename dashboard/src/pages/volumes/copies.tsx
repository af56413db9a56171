/** The copies of replicated volumes, and how far they are behind. */
import type { SwarmVolume } from '../../../../src/shared/api-types/volumes.ts'
import { api } from '../../api.ts'
import { href } from '../../app/router.ts'
import { useLoader } from '../../data/live.ts'
import { Empty, formatSentence, Section, State, Table, type Column } from '../../ui/index.ts'
import { formatLag, type Copy } from './safety.ts'

const EVERY_MS = 3_000

/** Gives up early, because an old lag must not look like the present one. */
const askLeader = (): Promise<readonly SwarmVolume[]> =>
  api.call('GET /swarm/volumes', { fromLeader: true, signal: AbortSignal.timeout(EVERY_MS) }).catch(() => [])

/** Only the leader knows the lags, and the page must also work without one. So they have their own request. */
function useCopies({ ID, NodeID, Replication }: SwarmVolume): readonly Copy[] {
  const known = useLoader(Replication && 'lags', askLeader, { everyMs: EVERY_MS }).data?.find((each) => each.ID === ID)
  return (known?.Replication ?? Replication)?.Copies.filter((copy) => copy.NodeID !== NodeID) ?? []
}

export function CopiesCell({ volume }: { readonly volume: SwarmVolume }) {
  const copies = useCopies(volume)
  if (copies.length === 0) return <span class="muted">none</span>
  return (
    <>
      {copies.map((copy) => (
        <p>
          {copy.Node} <span class="muted number">· {formatLag(copy)}</span>
        </p>
      ))}
    </>
  )
}

function showLag(copy: Copy) {
  const text = formatSentence(formatLag(copy)).slice(0, -1)
  const isOverLimit = !copy.Current && copy.LagSeconds >= 0
  return <State tone={copy.Current ? 'ok' : 'warning'}>{isOverLimit ? `${text}, over the limit` : text}</State>
}

export function Copies({ volume }: { readonly volume: SwarmVolume }) {
  const failover = volume.Replication?.LastFailover
  const columns: readonly Column<Copy>[] = [
    { title: 'Node', cell: ({ NodeID, Node }) => <a href={href('nodes', NodeID)}>{Node}</a> },
    { title: 'Lag', cell: showLag },
    {
      title: `If ${volume.Node} fails`,
      cell: ({ MayTakeOver }) => (MayTakeOver ? 'Takes over by itself' : 'Waits for your decision'),
    },
  ]
  const empty = <Empty title="No copy yet">A copy needs another node that is ready and has enough space.</Empty>
  return (
    <Section title="Copies" summary={failover && formatSentence(failover.Message)}>
      <Table label="Copies" columns={columns} rows={useCopies(volume)} rowKey={({ NodeID }) => NodeID} empty={empty} />
    </Section>
  )
}
