/** Says how something is doing. Each tone has its own icon, so colour is never the only sign. */
import type { ComponentChildren } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import type { Live } from '../data/live.ts'
import { Command } from './command.tsx'
import type { Tone } from './describe.ts'
import { formatAgo, formatSentence, formatTime } from './format.ts'
import { Icon } from './icon.tsx'

interface StateProps {
  readonly tone: Tone
  readonly children: ComponentChildren
}

/** Shows a few words with an icon, within a line or a table. */
export function State({ tone, children }: StateProps) {
  return (
    <span class={`state tone-${tone}`}>
      <Icon name={tone} />
      <span>{children}</span>
    </span>
  )
}

/** Shows a sentence that needs attention, with the action that helps. */
export function Notice({ tone, action, children }: StateProps & { readonly action?: ComponentChildren }) {
  return (
    <div class={`notice tone-${tone}`}>
      <Icon name={tone} />
      <div class="notice-text">{children}</div>
      {action && <div class="row">{action}</div>}
    </div>
  )
}

interface EmptyProps {
  readonly title: string
  /** The suggested next step. */
  readonly children?: ComponentChildren
  readonly command?: string | readonly string[]
  readonly action?: ComponentChildren
}

export function Empty({ title, children, command, action }: EmptyProps) {
  return (
    <div class="empty">
      <strong>{title}</strong>
      {children && <p class="muted">{children}</p>}
      {action}
      {command && <Command command={command} />}
    </div>
  )
}

interface LoadedProps<T> {
  readonly live: Live<T>
  readonly children: (data: T) => ComponentChildren
}

/** Shows live data once it is there, or else why it is not. Data that could not be refreshed is marked as old. */
export function Loaded<T>({ live: { data, error, loadedAtMs }, children }: LoadedProps<T>) {
  if (data === undefined && error === undefined) return <p class="loading">Loading…</p>
  return (
    <>
      {error && (
        <Notice tone="warning">
          {formatSentence(error.message)}
          {data !== undefined && loadedAtMs !== undefined && ` This is the state of ${formatTime(loadedAtMs)}.`}
        </Notice>
      )}
      {data !== undefined && children(data)}
    </>
  )
}

/** Returns the time, and renders the component again every `everyMs`. */
export function useNow(everyMs = 5_000): number {
  const [, render] = useState({})
  useEffect(() => {
    const timer = setInterval(() => render({}), everyMs)
    return () => clearInterval(timer)
  }, [everyMs])
  return Date.now()
}

/** Shows a time of the API, or milliseconds since the epoch, as `3 minutes ago`. */
export function Ago({ at }: { readonly at: string | number }) {
  const date = new Date(at)
  return (
    <time dateTime={date.toJSON()} title={formatTime(at)}>
      {formatAgo(date.getTime(), useNow())}
    </time>
  )
}
