/** The replicas of replicated volumes, and how far they are behind. */
import type { SwarmVolume } from '../../../../src/shared/api-types/volumes.ts'
import { api } from '../../api.ts'
import { href } from '../../app/router.ts'
import { useLoader } from '../../data/live.ts'
import { Empty, formatSentence, Section, State, Table, type Column } from '../../ui/index.ts'
import { formatLag, type Replica } from './safety.ts'

const EVERY_MS = 3_000

/** Gives up early, because an old lag must not look like the present one. */
const askLeader = (): Promise<readonly SwarmVolume[]> =>
  api.call('GET /swarm/volumes', { fromLeader: true, signal: AbortSignal.timeout(EVERY_MS) }).catch(() => [])

/** Only the leader knows the lags, and the page must also work without one. So they have their own request. */
function useReplicas({ ID, NodeID, Replication }: SwarmVolume): readonly Replica[] {
  const known = useLoader(Replication && 'lags', askLeader, { everyMs: EVERY_MS }).data?.find((each) => each.ID === ID)
  return (known?.Replication ?? Replication)?.Copies.filter((replica) => replica.NodeID !== NodeID) ?? []
}

export function ReplicasCell({ volume }: { readonly volume: SwarmVolume }) {
  const replicas = useReplicas(volume)
  if (replicas.length === 0) return <span class="muted">none</span>
  return (
    <>
      {replicas.map((replica) => (
        <p>
          {replica.Node} <span class="muted number">· {formatLag(replica)}</span>
        </p>
      ))}
    </>
  )
}

function showLag(replica: Replica) {
  const text = formatSentence(formatLag(replica)).slice(0, -1)
  const isOverLimit = !replica.Current && replica.LagSeconds >= 0
  return <State tone={replica.Current ? 'ok' : 'warning'}>{isOverLimit ? `${text}, over the limit` : text}</State>
}

export function Replicas({ volume }: { readonly volume: SwarmVolume }) {
  const failover = volume.Replication?.LastFailover
  const columns: readonly Column<Replica>[] = [
    { title: 'Node', cell: ({ NodeID, Node }) => <a href={href('nodes', NodeID)}>{Node}</a> },
    { title: 'Lag', cell: showLag },
    {
      title: `If ${volume.Node} fails`,
      cell: ({ MayTakeOver }) => (MayTakeOver ? 'Takes over by itself' : 'Waits for your decision'),
    },
  ]
  const empty = <Empty title="No replica yet">A replica needs another node that is ready and has enough space.</Empty>
  return (
    <Section title="Replicas" summary={failover && formatSentence(failover.Message)}>
      <Table
        label="Replicas"
        columns={columns}
        rows={useReplicas(volume)}
        rowKey={({ NodeID }) => NodeID}
        empty={empty}
      />
    </Section>
  )
}
