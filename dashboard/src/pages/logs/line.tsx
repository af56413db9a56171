/** Shows one line of a log. Its text is hostile, and only ever becomes text nodes. */
import Anser from 'anser'
import type { LogLineJson } from '../../../../src/shared/api-types/logs.ts'
import { setParams } from '../../app/router.ts'

const MESSAGE_KEYS = ['msg', 'message', 'event']
const LEVEL_KEYS = ['level', 'severity', 'lvl']
/** The line's own time is shown instead. */
const TIME_KEYS = ['time', 'ts', 'timestamp', '@timestamp']
/** The levels of pino and bunyan. */
const NUMBERED_LEVELS: Readonly<Record<string, string>> = {
  10: 'trace',
  20: 'debug',
  30: 'info',
  40: 'warn',
  50: 'error',
  60: 'fatal',
}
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

export function LogLine({
  line,
  mark,
  withService,
}: {
  line: LogLineJson
  mark: TextProps['mark']
  withService: boolean
}) {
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
        {Text.length > MAX_STYLED_LENGTH ? Text : <Content text={Text} mark={mark} />}
      </span>
    </div>
  )
}

function Content({ text, mark }: TextProps) {
  const fields = parseFields(text)
  if (fields === undefined) return <Coloured text={text} mark={mark} />
  const take = (keys: readonly string[]): string => {
    const key = keys.find((each) => fields.has(each)) ?? ''
    const value = fields.get(key) ?? ''
    fields.delete(key)
    return value
  }
  take(TIME_KEYS)
  const given = take(LEVEL_KEYS)
  const message = take(MESSAGE_KEYS)
  const level = Object.hasOwn(NUMBERED_LEVELS, given) ? (NUMBERED_LEVELS[given] ?? '') : given
  const tone = /^(err|fatal|crit|panic)/i.test(level) ? 'logs-red' : /^warn/i.test(level) ? 'logs-warn' : 'muted'
  return (
    <>
      {level && <span class={`logs-level ${tone}`}>{level} </span>}
      <Coloured text={message} mark={mark} />
      {[...fields].map(([key, value]) => (
        <>
          <span class="muted"> {key}=</span>
          <Marked text={value} mark={mark} />
        </>
      ))}
    </>
  )
}

/** Returns the fields of a line that is a JSON object. */
function parseFields(text: string): Map<string, string> | undefined {
  if (!text.startsWith('{"')) return undefined
  try {
    const entries = Object.entries(JSON.parse(text) as Record<string, unknown>)
    return new Map(entries.map(([key, value]) => [key, typeof value === 'string' ? value : JSON.stringify(value)]))
  } catch {
    return undefined
  }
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
