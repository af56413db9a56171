import type { FieldChange, HistoryEntry, HistoryKind } from '../../../../src/shared/api-types/history.ts'
import { href } from '../../app/router.ts'
import { useServices } from '../../data/cluster.ts'
import {
  formatCount,
  formatImage,
  formatList,
  formatTime,
  Icon,
  LastLines,
  serviceNameOf,
  type IconName,
} from '../../ui/index.ts'
import './history.css'

const ICONS: Partial<Record<HistoryKind, IconName>> = {
  deploy: 'stacks',
  scale: 'services',
  move: 'arrow',
  node: 'nodes',
  volume: 'volumes',
  certificate: 'routes',
}

const formatDay = (time: string): string => new Date(time).toLocaleDateString('en-GB', { dateStyle: 'full' })
const formatClock = (time: string): string => new Date(time).toLocaleTimeString('en-GB')

/** Shows the entries of `GET /history` by day, the newest first. */
export function HistoryList({ entries }: { readonly entries: readonly HistoryEntry[] }) {
  const services = new Set(useServices().data?.map(serviceNameOf))
  const days = Map.groupBy(entries.toReversed(), ({ Time }) => formatDay(Time))
  return (
    <>
      {[...days].map(([day, ofDay]) => (
        <section key={day} class="history-day">
          <h2>{day}</h2>
          <ol>
            {ofDay.map((entry) => (
              <Entry key={`${entry.Time} ${entry.Text}`} entry={entry} hasService={services.has(entry.Service ?? '')} />
            ))}
          </ol>
        </section>
      ))}
    </>
  )
}

function Entry({ entry, hasService }: { readonly entry: HistoryEntry; readonly hasService: boolean }) {
  const { Time, Kind, Level, Service = '', Changes = [], Logs = [] } = entry
  // In a sentence, the tag names an image well enough.
  const Text = entry.Text.replace(/(:[\w.-]+)@sha256:\w+/, '$1')
  const tone = ({ info: 'ok', warning: 'warning', error: 'danger' } as const)[Level]
  const at = hasService ? `${Text} `.search(new RegExp(`(?<=^|of |job )${Service.replaceAll(/\W/g, '.')} `)) : -1
  const notes = formatNotes(entry)
  return (
    <li class={`history-entry tone-${tone}`}>
      <time class="muted" dateTime={Time}>
        {formatClock(Time)}
      </time>
      <Icon name={tone === 'ok' ? (ICONS[Kind] ?? tone) : tone} />
      <div>
        <p>
          {tone !== 'ok' && <span class="visually-hidden">{Level}: </span>}
          {at >= 0 && Text.slice(0, at)}
          {at >= 0 && <a href={href('services', Service)}>{Service}</a>}
          {at >= 0 ? Text.slice(at + Service.length) : Text}.{notes && <span class="muted"> {notes}</span>}
        </p>
        <FieldChanges changes={Changes} />
        {Logs.length > 0 && <LastLines label="The last lines of the task" lines={Logs} />}
      </div>
    </li>
  )
}

function formatNotes({ Time, LastTime, Count, Text, User, Nodes }: HistoryEntry): string {
  const last = formatDay(LastTime) === formatDay(Time) ? formatClock(LastTime) : formatTime(LastTime)
  const notes = [
    User && `By ${User}.`,
    Nodes.some((node) => !Text.includes(node)) && `On ${formatList(Nodes)}.`,
    Count > 1 && `${formatCount(Count, 'time')}${last === formatClock(Time) ? '' : `, until ${last}`}.`,
  ]
  return notes.filter(Boolean).join(' ')
}

/** Shows how two versions of a service differ. Fields that may hold a password have no values. */
export function FieldChanges({ changes }: { readonly changes: readonly FieldChange[] }) {
  if (changes.length === 0) return null
  return (
    <ul class="history-changes">
      {changes.map(({ Field, Action, Old, New }) => {
        // Only the digests tell two images with the same tag apart.
        const before = Old ?? 'none'
        const after = New ?? 'none'
        const shorten = Field === 'Image' && formatImage(before) !== formatImage(after) ? formatImage : String
        return (
          <li>
            <code>{Field}</code>{' '}
            <span class="muted">{(Old ?? New) === undefined ? Action : `${shorten(before)} →`}</span>{' '}
            {(Old ?? New) !== undefined && shorten(after)}
          </li>
        )
      })}
    </ul>
  )
}
