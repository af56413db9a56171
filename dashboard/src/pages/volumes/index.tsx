/** The volumes. The page shows whether the data is safe. */
import type { BackupStatus } from '../../../../src/shared/api-types/backups.ts'
import type { Problem } from '../../../../src/shared/api-types/status.ts'
import { formatLoss, type VolumeHistory, type VolumeLoss } from '../../../../src/shared/api-types/volume-history.ts'
import type { SwarmVolume } from '../../../../src/shared/api-types/volumes.ts'
import { formatBytes } from '../../../../src/shared/base/units.ts'
import { href, type PageProps } from '../../app/router.ts'
import { useStatus } from '../../data/cluster.ts'
import { useLive } from '../../data/live.ts'
import { useMay, useVisibleOnly } from '../../data/user.ts'
import {
  Ago,
  compareNames,
  Empty,
  formatList,
  Loaded,
  Name,
  Notice,
  Page,
  Problems,
  Section,
  State,
  Table,
  type Column,
} from '../../ui/index.ts'
import { ReplicasCell } from './replicas.tsx'
import { describeVolume, formatLastBackup, formatSafety } from './safety.ts'
import { Users } from './users.tsx'
import { RemovedVolumePage, VolumePage, type RemovedVolume } from './volume.tsx'

/** No event tells how far a move has come. */
const EVERY_MS = 2_000
/** Each request asks all nodes. */
const LOSSES_EVERY_MS = 10_000
const DATA_PROBLEMS: readonly Problem['Kind'][] = ['backup', 'no-backup', 'volume', 'copy-lags']

/** `name` is the id of a volume, or its name. Several nodes may have a volume of one name: then they are listed. */
export function VolumesPage({ name }: PageProps) {
  const live = useLive('GET /swarm/volumes', { everyMs: EVERY_MS })
  const backups = useLive(useMay('deployer') ? 'GET /backups' : undefined).data
  const losses = useLive('GET /volume-history/losses', { everyMs: LOSSES_EVERY_MS }).data
  const lossOf: FindLoss = ({ ID }) => losses?.find(({ VolumeID }) => VolumeID === ID)
  const problems = useStatus().data?.Problems.filter(({ Kind }) => DATA_PROBLEMS.includes(Kind)) ?? []
  const matches = live.data?.filter((volume) => [volume.ID, volume.Name, ''].includes(name)) ?? []
  const history = useLive(useMay('deployer') ? 'GET /volume-history' : undefined, { on: ['volume'] }).data
  const removed = listRemoved(history, backups)
  const visibleOnly = useVisibleOnly()
  const gone = removed.find(({ VolumeID }) => VolumeID === name)
  if (name !== '' && matches[0] && matches.length === 1)
    return <VolumePage volume={matches[0]} backups={backups} loss={lossOf(matches[0])} />
  if (name !== '' && gone) return <RemovedVolumePage volume={gone} />
  const rows = matches.toSorted((a, b) => compareNames(`${a.Name}@${a.Node}`, `${b.Name}@${b.Node}`))
  const empty = (
    <Empty title={name === '' ? `No volumes${visibleOnly || ' yet'}` : `There is no volume ${name}${visibleOnly}`}>
      A volume appears here when a service that mounts it has started. Add it under “volumes” in your Compose file.
    </Empty>
  )
  return (
    <Page title="Volumes" summary={rows.length > 0 && formatSafety(rows)}>
      <Problems problems={problems} />
      <Loaded live={live}>
        {() => (
          <Table
            label="Volumes"
            columns={toColumns(problems, lossOf)}
            rows={rows}
            rowKey={({ ID }) => ID}
            empty={empty}
          />
        )}
      </Loaded>
      {history && history.SilentNodes.length > 0 && (
        <Notice tone="warning">The removed volumes on {formatList(history.SilentNodes)} cannot be listed now.</Notice>
      )}
      {removed.length > 0 && (
        <Section title="Removed volumes" summary="You can restore them for seven days, and later from their backups.">
          <Table label="Removed volumes" columns={REMOVED_COLUMNS} rows={removed} rowKey={({ VolumeID }) => VolumeID} />
        </Section>
      )}
    </Page>
  )
}

function listRemoved(history: VolumeHistory | undefined, backups: BackupStatus | undefined): readonly RemovedVolume[] {
  const kept = history === undefined ? [] : 'Entries' in history ? history.Entries : history.PartialEntries
  const backedUp = (backups?.Items ?? [])
    .filter(({ State: state, VolumeID }) => state === 'removed' && kept.every((entry) => entry.VolumeID !== VolumeID))
    .flatMap(({ Backups, ...volume }) => Backups.slice(-1).map(({ Time }) => ({ ...volume, Time })))
  return [...kept, ...backedUp]
}

const NONE = <span class="muted">none</span>

type FindLoss = (volume: SwarmVolume) => VolumeLoss | undefined

const showLoss = (seconds: number | undefined) => seconds !== undefined && formatLoss(seconds)

const toColumns = (problems: readonly Problem[], lossOf: FindLoss): readonly Column<SwarmVolume>[] => [
  { title: 'Volume', sortBy: (row) => row.Name, cell: (row) => <Name name={row.Name} url={href('volumes', row.ID)} /> },
  {
    title: 'State',
    cell(volume) {
      const { tone, text } = describeVolume(volume, problems)
      return <State tone={tone}>{text}</State>
    },
  },
  { title: 'Used by', wideOnly: true, cell: (volume) => <Users volume={volume} /> },
  {
    title: 'Node',
    wideOnly: true,
    sortBy: ({ Node }) => Node,
    cell: ({ NodeID, Node }) => <a href={href('nodes', NodeID)}>{Node}</a>,
  },
  { title: 'Replicas', wideOnly: true, cell: (volume) => <ReplicasCell volume={volume} /> },
  { title: 'A mistake loses', wideOnly: true, cell: (volume) => showLoss(lossOf(volume)?.ByMistakeSeconds) },
  { title: 'A dead node loses', wideOnly: true, cell: (volume) => showLoss(lossOf(volume)?.WithNodeSeconds) },
  { title: 'Last backup', cell: ({ Backup }) => formatLastBackup(Backup) || NONE },
  {
    title: 'Size',
    number: true,
    wideOnly: true,
    sortBy: ({ Size }) => Size,
    cell: ({ Size }) => Size >= 0 && formatBytes(Size),
  },
]

const REMOVED_COLUMNS: readonly Column<RemovedVolume>[] = [
  { title: 'Volume', cell: (row) => <Name name={row.Name} url={href('volumes', row.VolumeID)} /> },
  { title: 'Was on', cell: ({ Node }) => Node },
  { title: 'Newest data', cell: ({ Time }) => <Ago at={Time} /> },
]
