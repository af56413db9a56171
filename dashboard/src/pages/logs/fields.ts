/** Reads the fields of a log line that is a JSON object. Values stay as they were written. */

const MESSAGE_KEYS = ['msg', 'message', 'event']
const LEVEL_KEYS = ['level', 'severity', 'lvl']
const TIME_KEYS = ['time', 'ts', 'timestamp', '@timestamp']
const LEVEL = /^(trace|debug|verbose|info|notice|warn|err|crit|alert|emerg|fatal|panic)[a-z]*$/i
/** The levels of pino and bunyan. */
const NUMBERED_LEVELS = new Map([
  ['10', 'trace'],
  ['20', 'debug'],
  ['30', 'info'],
  ['40', 'warn'],
  ['50', 'error'],
  ['60', 'fatal'],
])
/** Programs round their timestamps to seconds, and their lines take a moment to arrive. */
const SAME_TIME_MS = 2_000
/** Seconds, milliseconds, microseconds and nanoseconds. */
const EPOCH_UNITS_MS = [1e3, 1, 1e-3, 1e-6]
const STRING_OR_PUNCTUATION = /"(?:[^"\\]|\\.)*"|[{}[\],:]/g

export type LogField = readonly [key: string, value: string]

export interface StructuredLine {
  readonly level: string
  readonly message: string
  /** All other fields in their order, except a timestamp that only repeats the line's own time. */
  readonly fields: readonly LogField[]
}

/** Returns undefined unless the text is a JSON object. @param timeMs when the line was written */
export function parseLine(text: string, timeMs: number): StructuredLine | undefined {
  if (!text.startsWith('{"') || !isJson(text)) return undefined
  const all = splitObject(text)
  const level = all.find(
    ([key, value]) => LEVEL_KEYS.includes(key) && (LEVEL.test(value) || NUMBERED_LEVELS.has(value)),
  )
  const message = MESSAGE_KEYS.map((name) => all.find(([key]) => key === name)).find(Boolean)
  const time = all.find(([key, value]) => TIME_KEYS.includes(key) && namesTime(value, timeMs))
  return {
    level: level ? (NUMBERED_LEVELS.get(level[1]) ?? level[1]) : '',
    message: message?.[1] ?? '',
    fields: all.filter((field) => ![level, message, time].includes(field)),
  }
}

function isJson(text: string): boolean {
  try {
    JSON.parse(text)
    return true
  } catch {
    return false
  }
}

/** The result of `JSON.parse` would have rounded numbers, another order, and only the last of two equal keys. */
function splitObject(text: string): readonly LogField[] {
  const fields: LogField[] = []
  let depth = 0
  let key = ''
  let start = 1
  for (const { 0: token, index } of text.matchAll(STRING_OR_PUNCTUATION)) {
    if (depth === 1 && [':', ',', '}'].includes(token)) {
      const source = text.slice(start, index).trim()
      const value = source.startsWith('"') ? (JSON.parse(source) as string) : source
      if (token === ':') key = value
      else fields.push([key, value])
      start = index + 1
    }
    if (token === '{' || token === '[') depth += 1
    if (token === '}' || token === ']') depth -= 1
  }
  return fields
}

function namesTime(value: string, timeMs: number): boolean {
  const readings = [Date.parse(value), ...EPOCH_UNITS_MS.map((unitMs) => Number(value) * unitMs)]
  return readings.some((ms) => Math.abs(ms - timeMs) <= SAME_TIME_MS)
}
