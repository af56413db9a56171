/**
 * Structured logs through pino, written to standard error. Each line is one JSON object.
 */
import { pino, stdSerializers, type DestinationStream } from 'pino'

export type LogLevel = 'trace' | 'debug' | 'info' | 'warn' | 'error' | 'fatal'

/** The methods of pino that the project uses. Never log a secret, a token or a registry credential. */
export interface Logger {
  trace(facts: object, message: string): void
  debug(facts: object, message: string): void
  info(facts: object, message: string): void
  warn(facts: object, message: string): void
  error(facts: object, message: string): void
  child(facts: object): Logger
}

/** Fields whose values are removed from every log message. */
const REDACTED = ['token', 'joinToken', 'secret', 'password', 'registryAuth', 'unlockKey', 'data', 'key'].flatMap(
  (name) => [name, `*.${name}`],
)

/**
 * A program's main logger. Its level can be changed, together with the level of all its children. There are few
 * children: one for each part of the program.
 */
export interface RootLogger extends Logger {
  setLevel(level: LogLevel): void
}

export function createLogger(options: {
  readonly level: LogLevel
  readonly destination?: DestinationStream
}): RootLogger {
  const children = new Set<{ level: string }>()
  const root = pino(
    {
      level: options.level,
      onChild: (child) => void children.add(child),
      base: null,
      timestamp: () => `,"time":"${new Date().toISOString()}"`,
      formatters: { level: (label) => ({ level: label }) },
      serializers: { error: stdSerializers.err, err: stdSerializers.err },
      redact: { paths: REDACTED, censor: '[redacted]' },
    },
    options.destination ?? standardError(),
  )
  const setLevel = (level: LogLevel): void => {
    for (const each of [root, ...children]) each.level = level
  }
  return Object.assign(root, { setLevel })
}

/** Drops lines that cannot be written, so that a log on a full disk does not crash the program. */
function standardError(): DestinationStream {
  const open = (): DestinationStream => pino.destination({ dest: 2, sync: true })
  let stream = open()
  return {
    write(line) {
      // eslint-disable-next-line essaim/no-discarded-errors -- there is no other log
      try {
        stream.write(line)
      } catch {
        // The old stream would collect all further lines in memory.
        stream = open()
      }
    },
  }
}

const nothing = (): void => undefined

/** Discards all messages. For tests, and for callers without a log. */
export const silentLogger: Logger = {
  trace: nothing,
  debug: nothing,
  info: nothing,
  warn: nothing,
  error: nothing,
  child: () => silentLogger,
}
