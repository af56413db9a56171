/**
 * Searches and follows logs. Its filters are parameters of the URL, so each view can be shared. With the parameter
 * `at`, in milliseconds since the epoch or as the time of a line, it shows the lines around that moment. `mark` then
 * highlights a text without hiding the other lines.
 */
import type { ComponentChildren, VNode } from 'preact'
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks'
import type { LogLineJson, LogQuery } from '../../../../src/shared/api-types/logs.ts'
import { setParams, useRoute } from '../../app/router.ts'
import { Command, Empty, formatSentence, formatTime, Icon, Notice } from '../../ui/index.ts'
import { LogLine } from './line.tsx'
import { useLogFeed, type LogPage } from './lines.ts'
import './logs.css'

const RANGES = {
  '': 'Any time',
  '15m': 'Last 15 minutes',
  '1h': 'Last hour',
  '24h': 'Last 24 hours',
  '168h': 'Last 7 days',
}
const STREAMS = { '': 'Both streams', stdout: 'Standard output', stderr: 'Standard error' }
const TYPING_MS = 350
/** Within this distance of the end, the list follows new lines. */
const END_PIXELS = 40

const day = new Intl.DateTimeFormat('en-GB', { dateStyle: 'full' })
const escapePattern = (text: string): string => text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&')

/** Returns the time with nanoseconds, as lines have it, so that the two can be compared as texts. */
function parseMoment(text: string): string | undefined {
  if (/^\d{1,13}(\.\d+)?$/.test(text)) return new Date(Number(text)).toJSON().replace('Z', '000000Z')
  return /^[\d-]{10}T[\d:]{8}\.\d{9}Z$/.test(text) && !Number.isNaN(Date.parse(text)) ? text : undefined
}

export interface LogViewerProps {
  /** Names of services. Without them and without `stack`, all services are shown. */
  readonly services?: readonly string[]
  readonly stack?: string
  /** Further filters. */
  readonly children?: ComponentChildren
}

export function LogViewer({ services = [], stack = '', children }: LogViewerProps) {
  const { grep = '', regex, task = '', stream, from = '', at: moment = '', mark = '' } = useRoute().params
  const [isPaused, setPaused] = useState(false)
  const at = parseMoment(moment)
  const query: LogQuery = {
    service: services,
    stack: stack ? [stack] : [],
    task,
    grep: regex ? grep : escapePattern(grep),
    ignoreCase: true,
    since: at === undefined ? from : '',
    ...((stream === 'stdout' || stream === 'stderr') && { stream }),
  }
  const { feed, page } = useLogFeed(query, at, isPaused)
  const isLive = at === undefined && !isPaused
  const pause = (): void => {
    feed.stop()
    setPaused(true)
  }
  const resume = (): void => {
    setParams({ at: '', mark: '' })
    setPaused(false)
  }
  return (
    <div class="logs column">
      <Filters atMs={at === undefined ? undefined : Date.parse(at)} lines={page.lines}>
        {children}
      </Filters>
      <Notices page={page} />
      <LineList
        page={page}
        at={at}
        search={grep === '' ? mark : regex ? '' : grep}
        isFiltered={grep !== '' || query.stream !== undefined}
        withService={services.length !== 1}
        onEarlier={() => (pause(), void feed.loadEarlier())}
        onLater={() => void feed.loadLater()}
      />
      <div class="logs-foot">
        <button type="button" class="button" onClick={isLive ? pause : resume}>
          <Icon name={isLive ? 'idle' : 'arrow'} />
          {isLive ? 'Pause' : 'Follow new lines'}
        </button>
        {(stack || services.length === 1) && <Command command={toCommand(query, isLive)} />}
      </div>
    </div>
  )
}

function toCommand({ service = [], stack = [], grep, since }: LogQuery, isLive: boolean): readonly string[] {
  return [
    ...['essaim', stack.length > 0 ? 'stack' : 'service', 'logs'],
    ...(isLive ? ['--follow'] : []),
    ...(since ? ['--since', since] : []),
    ...(grep ? ['--ignore-case', '--grep', grep] : []),
    ...stack,
    ...service,
  ]
}

function Filters({
  atMs,
  lines,
  children,
}: {
  atMs: number | undefined
  lines: LogPage['lines']
  children: ComponentChildren
}) {
  const { regex = '', task = '', stream = '' } = useRoute().params
  const tasks = new Map(
    lines.map(({ TaskID, Service, Slot, Node }) => [
      TaskID,
      `${Service}${Slot ? `.${Slot}` : ''} on ${Node} (${TaskID.slice(0, 6)})`,
    ]),
  )
  return (
    <div class="logs-filters" role="search" aria-label="Logs">
      <div class="logs-search">
        <SearchField />
        <button
          type="button"
          class="button mono"
          aria-label=".* Regular expression"
          title="Regular expression"
          aria-pressed={regex !== ''}
          onClick={() => setParams({ regex: regex ? '' : 1 })}
        >
          .*
        </button>
      </div>
      {children}
      <Choice
        label="Task"
        onChoose={(task) => setParams({ task })}
        value={task}
        options={{ '': 'All tasks', ...(task && { [task]: task }), ...Object.fromEntries(tasks) }}
      />
      <Choice label="Stream" onChoose={(stream) => setParams({ stream })} value={stream} options={STREAMS} />
      <TimeFilter atMs={atMs} />
    </div>
  )
}

function TimeFilter({ atMs }: { atMs: number | undefined }) {
  const { from = '' } = useRoute().params
  const choose = (value: string): void =>
    setParams(value === 'at' ? { at: Date.now() } : { at: '', mark: '', from: value })
  return (
    <>
      <Choice
        label="Time"
        value={atMs === undefined ? from : 'at'}
        options={{ ...RANGES, at: 'At a time…' }}
        onChoose={choose}
      />
      {atMs !== undefined && (
        <input
          type="datetime-local"
          aria-label="Date and time"
          value={new Date(atMs - new Date(atMs).getTimezoneOffset() * 60_000).toJSON().slice(0, 16)}
          onChange={({ currentTarget }) => setParams({ at: Date.parse(currentTarget.value) || atMs })}
        />
      )}
    </>
  )
}

function SearchField() {
  const { grep = '' } = useRoute().params
  const [text, setText] = useState(grep)
  useEffect(() => setText(grep), [grep])
  useEffect(() => {
    const timer = setTimeout(() => text !== grep && setParams({ grep: text }), TYPING_MS)
    return () => clearTimeout(timer)
  }, [text])
  return (
    <input
      type="search"
      aria-label="Search the logs"
      placeholder="Search the logs"
      value={text}
      onInput={({ currentTarget }) => setText(currentTarget.value)}
    />
  )
}

function Choice(props: {
  label: string
  value: string
  options: Readonly<Record<string, string>>
  onChoose(value: string): void
}) {
  return (
    <select
      aria-label={props.label}
      value={props.value}
      onChange={({ currentTarget }) => props.onChoose(currentTarget.value)}
    >
      {Object.entries(props.options).map(([value, title]) => (
        <option key={value} value={value}>
          {title}
        </option>
      ))}
    </select>
  )
}

function Notices({ page: { error, missing } }: { page: LogPage }) {
  return (
    <>
      {error && <Notice tone="warning">{formatSentence(error.message)}</Notice>}
      {missing.length > 0 && (
        <Notice tone="warning">
          {missing.map(({ Node, Reason }) => formatSentence(`lines of ${Node} are missing: ${Reason}`)).join(' ')}
        </Notice>
      )}
    </>
  )
}

interface ListProps {
  readonly page: LogPage
  readonly at: string | undefined
  readonly search: string
  readonly isFiltered: boolean
  readonly withService: boolean
  onEarlier(): void
  onLater(): void
}

function LineList({ page, at, search, isFiltered, withService, onEarlier, onLater }: ListProps) {
  const { lines, isLoading, hasEarlier, hasLater, error } = page
  const { list, onScroll } = useScrollPosition(lines, at)
  const toRow = useRows({ search, isFiltered, withService })
  const more = (title: string, load: () => void) => (
    <button type="button" class="button quiet small logs-more" disabled={isLoading} onClick={load}>
      {title}
    </button>
  )
  return (
    // A screen reader must not read out each new line.
    <div
      class="logs-list"
      ref={list}
      onScroll={onScroll}
      role="log"
      aria-live="off"
      aria-label="Log lines"
      tabIndex={0}
    >
      {hasEarlier && more('Show earlier lines', onEarlier)}
      {lines.flatMap((line, index) => [...createDividers(lines[index - 1], line, at), toRow(line)])}
      {hasLater && more('Show later lines', onLater)}
      {lines.length === 0 && isLoading && <p class="loading">Searching…</p>}
      {lines.length === 0 && !isLoading && !error && (
        <Empty title="No lines found">Change the search or the filters, or wait until a task writes something.</Empty>
      )}
    </div>
  )
}

/** Returns the headings before a line: a new day, and the moment that the user has asked for. */
function createDividers(before: LogLineJson | undefined, line: LogLineJson, at: string | undefined): VNode[] {
  const beforeMs = Date.parse(before?.Time ?? '') || 0
  const ms = Date.parse(line.Time)
  const isNewDay = new Date(beforeMs).toDateString() !== new Date(ms).toDateString()
  return [
    ...(isNewDay
      ? [
          <div class="logs-divider" key={line.Time + line.TaskID}>
            {day.format(ms)}
          </div>,
        ]
      : []),
    ...(at !== undefined && (before?.Time ?? '') < at && at <= line.Time
      ? [
          <div class="logs-divider logs-moment" key={`at ${line.Time}`}>
            {formatTime(at)}
          </div>,
        ]
      : []),
  ]
}

/** Returns the same element for the same line, which Preact then does not render again. */
function useRows({
  search,
  ...style
}: Pick<ListProps, 'search' | 'isFiltered' | 'withService'>): (line: LogLineJson) => VNode {
  return useMemo(() => {
    const rows = new WeakMap<LogLineJson, VNode>()
    const mark = search ? new RegExp(`(${escapePattern(search)})`, 'i') : undefined
    let count = 0
    return (line) => {
      const row = rows.get(line) ?? <LogLine key={(count += 1)} line={line} mark={mark} {...style} />
      rows.set(line, row)
      return row
    }
  }, [search, style.isFiltered, style.withService])
}

/** Starts at the chosen moment or at the end, and stays at the end until the user scrolls away. */
function useScrollPosition(lines: LogPage['lines'], at: string | undefined) {
  const list = useRef<HTMLDivElement>(null)
  const width = useRef<number | undefined>(undefined)
  const place = useRef<'start' | 'end' | 'free'>('start')
  useLayoutEffect(() => {
    const element = list.current
    if (lines.length === 0) place.current = 'start'
    if (element === null || lines.length === 0 || place.current === 'free') return
    // Hundreds of lines may have the same time.
    const moment =
      element.querySelector<HTMLElement>(`.logs-line:has(time[datetime="${at ?? ''}"]):has(mark)`) ??
      element.querySelector<HTMLElement>('.logs-moment')
    element.scrollTop = moment ? moment.offsetTop - element.clientHeight / 2 : element.scrollHeight
    place.current = at === undefined ? 'end' : 'free'
  }, [lines])
  const onScroll = (): void => {
    const { scrollHeight = 0, scrollTop = 0, clientHeight = 0 } = list.current ?? {}
    // Turning a phone also scrolls the list, and must not end the following.
    const isResized = width.current !== list.current?.clientWidth
    width.current = list.current?.clientWidth
    if (lines.length > 0 && !isResized)
      place.current = at === undefined && scrollHeight - scrollTop - clientHeight < END_PIXELS ? 'end' : 'free'
  }
  return { list, onScroll }
}
