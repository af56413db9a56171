/**
 * A volume's restore points and backups on one time line with the releases of its stack, and the dialog that restores
 * one.
 */
import { useEffect, useState } from 'preact/hooks'
import type { Release } from '../../../../src/shared/api-types/releases.ts'
import {
  describeEntry,
  type HistoryRestoreRequest,
  type VolumeHistoryEntry,
} from '../../../../src/shared/api-types/volume-history.ts'
import type { SwarmVolume } from '../../../../src/shared/api-types/routes/volumes.ts'
import { formatBytes } from '../../../../src/shared/base/units.ts'
import { api } from '../../api.ts'
import { href, navigate, useParam } from '../../app/router.ts'
import { useNodes } from '../../data/cluster.ts'
import { useLive } from '../../data/live.ts'
import {
  ActionButton,
  ActionDialog,
  Ago,
  Empty,
  Field,
  formatList,
  formatTime,
  Loaded,
  nodeNameOf,
  Notice,
  Section,
  Table,
  type Column,
} from '../../ui/index.ts'
import { VolumeChoices } from './choices.tsx'

/** Each request asks all nodes. */
const EVERY_MS = 5_000

/** A release, an entry, or periodic points that follow each other, the newest first. */
interface Moment {
  readonly time: string
  readonly release?: Release
  readonly entries: readonly VolumeHistoryEntry[]
}

function toMoments(entries: readonly VolumeHistoryEntry[], releases: readonly Release[]): readonly Moment[] {
  const all: Moment[] = [
    ...entries.map((entry) => ({ time: entry.Time, entries: [entry] })),
    // By its end, a release comes after the point that it has made.
    ...releases.map((release) => ({ time: release.EndedAt ?? new Date().toISOString(), release, entries: [] })),
  ]
  const moments: Moment[] = []
  for (const moment of all.sort((a, b) => Date.parse(b.time) - Date.parse(a.time))) {
    const last = moments.at(-1)
    if (last?.entries[0]?.Kind === 'periodic' && moment.entries[0]?.Kind === 'periodic')
      moments[moments.length - 1] = { ...last, entries: [...last.entries, ...moment.entries] }
    else moments.push(moment)
  }
  return moments
}

function describeMoment({ release, entries }: Moment) {
  if (release)
    return (
      <>
        <a href={href('stacks', release.Stack, { tab: 'releases', release: release.Number })}>
          Release {release.Number}
        </a>{' '}
        <span class="muted">
          {[release.State, release.User, release.Commit?.slice(0, 7)].filter(Boolean).join(' · ')}
        </span>
      </>
    )
  const oldest = entries.at(-1)
  if (oldest === undefined) return null
  if (entries.length > 1) return `${entries.length} restore points since ${formatTime(oldest.Time)}`
  const text = describeEntry(oldest).replace(/^./, (letter) => letter.toUpperCase())
  return oldest.KeptAs === '' ? text : <a href={href('volumes', oldest.KeptAs)}>{text}</a>
}

const COLUMNS: readonly Column<Moment>[] = [
  { title: 'When', cell: ({ time }) => <Ago at={time} /> },
  { title: 'Time', wideOnly: true, cell: ({ time }) => <span class="muted number">{formatTime(time)}</span> },
  { title: 'What', cell: describeMoment },
  {
    title: 'Kept on',
    wideOnly: true,
    cell: ({ entries: [entry] }) => (entry?.Kind === 'backup' ? 'the backup target' : entry?.Node),
  },
  {
    title: 'Size',
    number: true,
    wideOnly: true,
    cell: ({ entries: [entry] }) => entry && entry.Size >= 0 && formatBytes(entry.Size),
  },
  {
    title: '',
    number: true,
    cell: ({ entries: [entry] }) =>
      entry && (
        <ActionButton action="restore" target={entry.ID} role="deployer" class="small">
          Restore
        </ActionButton>
      ),
  },
]

/** @param volumeId the id of an existing or a removed volume */
export function History({ volumeId }: { readonly volumeId: string }) {
  const live = useLive('GET /volume-history', { query: { volume: volumeId }, everyMs: EVERY_MS })
  const { data = { Entries: [], SilentNodes: [] } } = live
  const entries = 'Entries' in data ? data.Entries : data.PartialEntries
  const silent = data.SilentNodes
  const stack = entries[0]?.Stack ?? ''
  const releases = useLive(stack === '' ? undefined : 'GET /stacks/{name}/releases', {
    params: { name: stack },
    everyMs: EVERY_MS,
  })
  const [action] = useParam('action')
  const [target] = useParam('target')
  // A point may expire while the dialog is open. Another one must not take its place.
  const chosen = target ? entries.find(({ ID }) => ID === target) : entries[0]
  const empty = (
    <Empty title="Nothing to restore yet">
      A release makes a restore point before new code runs. While the volume of a stack changes, it also gets one every
      five minutes.
    </Empty>
  )
  const rows = toMoments(entries, releases.data ?? [])
  return (
    <Section title="History" summary="Restore points are lost with their node. Backups are not.">
      {silent.length > 0 && (
        <Notice tone="warning">The restore points on {formatList(silent)} cannot be listed now.</Notice>
      )}
      <Loaded live={live}>
        {() => <Table label="History" columns={COLUMNS} rows={rows} rowKey={keyOf} firstRows={15} empty={empty} />}
      </Loaded>
      {action === 'restore' && chosen && <RestoreDialog volumeId={volumeId} entries={entries} chosen={chosen} />}
    </Section>
  )
}

const keyOf = ({ release, entries }: Moment): string => entries.at(-1)?.ID ?? String(release?.Number)

interface DialogProps {
  readonly volumeId: string
  readonly entries: readonly VolumeHistoryEntry[]
  readonly chosen: VolumeHistoryEntry
}

/** Returns the names of the other volumes of the same tasks, and of their tasks in turn. */
function listCompanions(volumes: readonly SwarmVolume[], own: SwarmVolume | undefined): readonly string[] {
  const neighbours = volumes.filter(({ NodeID, InUse }) => NodeID === own?.NodeID && InUse)
  const group = new Set(own ? [own] : [])
  for (const { Users } of group)
    for (const other of neighbours) if (other.Users.some((slot) => Users.includes(slot))) group.add(other)
  return [...group].slice(1).map(({ Name }) => Name)
}

/** A warning may end with a command, which must not get a full stop. */
const formatWarning = (warning: string | undefined): string => (warning ? `Warning: ${warning}` : '')

/** Returns the warnings of a dry run. If that fails, the restore itself reports the error. */
function useWarnings(request: HistoryRestoreRequest | undefined): readonly string[] {
  const [warnings, setWarnings] = useState<readonly string[]>([])
  useEffect(() => {
    setWarnings([])
    if (request === undefined) return undefined
    const outdated = new AbortController()
    api
      .call('POST /volume-history/restore', { body: { ...request, DryRun: true }, signal: outdated.signal })
      .then((plan) => setWarnings([...new Set(plan.flatMap(({ Warning }) => Warning ?? []))]))
      .catch(() => undefined)
    return () => outdated.abort()
  }, [JSON.stringify(request)])
  return warnings
}

function RestoreDialog({ volumeId, entries, chosen: { ID, Name, Node, Time, Kind } }: DialogProps) {
  const volumes = useLive('GET /swarm/volumes').data
  const own = volumes?.find((each) => each.ID === volumeId)
  // A removed volume is restored into the one that has taken its place.
  const replaced = own ?? volumes?.find((each) => each.Name === Name)
  const owner = useNodes().data?.find((node) => node.ID === replaced?.NodeID)
  const [, setTarget] = useParam('target')
  const [typed, setName] = useState('')
  const As = typed.trim()
  const [unchecked, setUnchecked] = useState<readonly string[]>([])
  const companions = As || Kind === 'removed' ? [] : listCompanions(volumes ?? [], replaced)
  const Keep = companions.filter((name) => unchecked.includes(name))
  const others = companions.filter((name) => !Keep.includes(name)).map((name) => `${name}@${replaced?.Node ?? Node}`)
  const body = { Volumes: [volumeId, ...others], Points: [ID], As, Keep }
  const warnings = useWarnings(own !== undefined && As === '' ? body : undefined)
  const run = async (): Promise<string> => {
    const [restored] = await api.call('POST /volume-history/restore', { body })
    // The restored volume has another id than the removed one.
    if (own === undefined) navigate(href('volumes'))
    const kept = restored?.KeptAs && `The replaced data is in the volume ${restored.KeptAs}.`
    return [`${restored?.Name ?? Name} is restored.`, kept, formatWarning(restored?.Warning)].filter(Boolean).join(' ')
  }
  const command = [
    'essaim',
    'volume',
    'restore',
    '--point',
    ID,
    ...(As ? ['--as', As] : []),
    `${Name}@${own?.Node ?? Node}`,
    ...others,
    ...Keep.flatMap((name) => ['--keep', name]),
  ]
  const losses = [
    own === undefined && `There is a volume ${Name} again, and this may replace its data.`,
    `Its tasks restart, and no longer see what was written after ${formatTime(Time)}.`,
    owner === undefined || owner.Status.State === 'ready'
      ? 'The replaced data is kept, so you can undo this.'
      : `Switch ${nodeNameOf(owner)} off first: if it is only cut off, it still serves the old data.`,
  ]
  return (
    <ActionDialog
      title={`Restore ${Name}`}
      command={command}
      confirm="Restore"
      loses={!As && replaced !== undefined && losses.filter(Boolean).join(' ')}
      disabled={volumes === undefined}
      run={run}
    >
      <Field label="Data as of">
        <select value={ID} onChange={({ currentTarget }) => setTarget(currentTarget.value)}>
          {entries.map((entry) => (
            <option key={entry.ID} value={entry.ID}>
              {formatTime(entry.Time)} ({describeEntry(entry)})
            </option>
          ))}
        </select>
      </Field>
      {warnings.map((warning) => (
        <Notice key={warning} tone="warning">
          {formatWarning(warning)}
        </Notice>
      ))}
      <VolumeChoices names={companions} kept={unchecked} onChange={setUnchecked} />
      <Field
        label="Into a new volume (optional)"
        hint={own ? `With a name here, ${Name} stays as it is.` : `Without a name, it is called ${Name} again.`}
      >
        <input value={typed} onInput={({ currentTarget }) => setName(currentTarget.value)} />
      </Field>
    </ActionDialog>
  )
}
