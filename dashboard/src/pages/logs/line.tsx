/** Shows one line of a log. Its text is hostile, and only ever becomes text nodes. */
import Anser from 'anser'
import type { LogLineJson } from '../../../../src/shared/api-types/logs.ts'
import { href, setParams, useRoute } from '../../app/router.ts'
import { parseLine } from './fields.ts'

/** By the bits for red, green and blue. Black and white become the colour of the text. */
const COLOURS = ['', 'red', 'green', 'yellow', 'blue', 'magenta', 'cyan', '']
/** A longer line is shown as plain text, because it could have thousands of styles. */
const MAX_STYLED_LENGTH = 4_000
/** Tell the services apart, or the tasks of one service. Red would mean trouble. */
const SOURCE_COLOURS = ['blue', 'green', 'magenta', 'yellow', 'cyan']

const clock = new Intl.DateTimeFormat('en-GB', {
  hour: '2-digit',
  minute: '2-digit',
  second: '2-digit',
  fractionalSecondDigits: 3,
})

interface TextProps {
  readonly text: string
  /** Matches what the user has searched for, in one group. */
  readonly mark: RegExp | undefined
}

interface LineStyle extends Pick<TextProps, 'mark'> {
  readonly withService: boolean
  /** A filter hides the lines between those that are shown. */
  readonly isFiltered: boolean
}

export function LogLine({ line, mark, withService, isFiltered }: LineStyle & { readonly line: LogLineJson }) {
  const { Time, Service, Slot, Node, TaskID, Stream, Text } = line
  const task = Slot === 0 ? `@${Node}` : `.${Slot}`
  const hash = [...(withService ? Service : task)].reduce((sum, letter) => (sum * 7 + letter.charCodeAt(0)) % 9_973, 0)
  return (
    <div class={`logs-line logs-${Stream}`}>
      <time dateTime={Time}>{clock.format(Date.parse(Time))}</time>
      <button
        type="button"
        class={`logs-source logs-${SOURCE_COLOURS[hash % SOURCE_COLOURS.length] ?? ''}`}
        tabIndex={-1}
        title={`Show only task ${TaskID.slice(0, 12)} on ${Node}`}
        onClick={() => setParams({ task: TaskID })}
      >
        {`${Service}${task}`}
      </button>
      <span class="logs-text" title={Stream === 'stderr' ? 'Standard error' : undefined}>
        {Text.length > MAX_STYLED_LENGTH ? Text : <Content text={Text} timeMs={Date.parse(Time)} mark={mark} />}
      </span>
      {isFiltered && <AroundLink time={Time} />}
    </div>
  )
}

/** Leaves the search, but keeps its marks. The browser's Back returns to it. */
function AroundLink({ time }: { readonly time: string }) {
  const { page, name, params } = useRoute()
  const mark = params['regex'] ? '' : params['grep']
  return (
    <a class="logs-around" href={href(page, name, { ...params, grep: '', stream: '', at: time, mark })}>
      Lines around
    </a>
  )
}

function Content({ text, timeMs, mark }: TextProps & { readonly timeMs: number }) {
  const structured = parseLine(text, timeMs)
  if (structured === undefined) return <Coloured text={text} mark={mark} />
  const { level, message, fields } = structured
  const tone = /^(err|fatal|crit|panic)/i.test(level) ? 'logs-red' : /^warn/i.test(level) ? 'logs-warn' : 'muted'
  return (
    <>
      {level && <span class={`logs-level ${tone}`}>{level} </span>}
      <Coloured text={message} mark={mark} />
      {fields.map(([key, value]) => (
        <>
          <span class="muted"> {key}=</span>
          <Marked text={value} mark={mark} />
        </>
      ))}
    </>
  )
}

function Coloured({ text, mark }: TextProps) {
  if (!text.includes('\x1b')) return <Marked text={text} mark={mark} />
  return (
    <>
      {Anser.ansiToJson(text, { remove_empty: true }).map(({ content, fg, decorations }) => (
        <span class={`logs-${toColourName(fg)} ${decorations.includes('bold') ? 'logs-bold' : ''}`}>
          <Marked text={content} mark={mark} />
        </span>
      ))}
    </>
  )
}

/** Returns the nearest colour of the theme for `r, g, b`, so that each is readable on a light and on a dark page. */
function toColourName(rgb: string | null): string {
  const channels = (rgb ?? '').split(',').map(Number)
  const bits = channels.reduce((sum, value, index) => sum + (value > Math.max(...channels) * 0.6 ? 2 ** index : 0), 0)
  return COLOURS[bits] || 'plain'
}

function Marked({ text, mark }: TextProps) {
  return <>{mark ? text.split(mark).map((part, index) => (index % 2 === 1 ? <mark>{part}</mark> : part)) : text}</>
}
