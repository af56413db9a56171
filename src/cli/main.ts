/**
 * The `essaim` command. It has the same commands as Docker's client, and works with the engines of Essaim and Docker.
 */
import { EssaimError, hasCode, invalidArgument, messageOf } from '../shared/base/errors.ts'
import { allowSlowHandshakes } from '../shared/base/internet.ts'
import { createEngineClient, type EngineClient } from './client.ts'
import { warnOfExpiry } from './client-errors.ts'
import type { CommandSpec, OptionSpec, OptionValues, Cli } from './command.ts'
import { configFault, readConfigFile } from './config-file.ts'
import { readOtherManagers } from './context/managers.ts'
import { contextInUse, DEFAULT_CONTEXT } from './context/store.ts'
import { defaultConfigDir, resolveEndpoint, type EngineEndpoint, type ConnectionFlags } from './endpoint.ts'
import { worksOnAnyManager } from './failover.ts'
import { toFlag, parseFlags, shown } from './flags/index.ts'
import { FLAG_STATUS, formatHelp, locate, readCommandLine, usageHint, type Located } from './flags/locate.ts'
import { GROUPS, loadGroups, sectionsOf, UNSUPPORTED } from './groups.ts'
import { guardTerminal } from './output/terminal-guard.ts'
import { VERSION } from './version.ts'
import { withWaitingLines } from './waiting.ts'

interface GlobalOptions {
  readonly host?: string
  readonly context?: string
  readonly config?: string
  readonly tls?: boolean
  readonly tlsverify?: boolean
  readonly tlscacert?: string
  readonly tlscert?: string
  readonly tlskey?: string
}

const LOG_LEVELS = new Set(['debug', 'info', 'warn', 'error', 'fatal', 'warning', 'panic', 'trace'])
const CONNECTION_LOST = /^(aborted|socket hang up|read ECONNRESET)$/
const PROGRAM = 'essaim'
const ABOUT = 'A container engine and cluster that speaks the Docker Engine API'

const GLOBAL_OPTIONS: readonly OptionSpec[] = [
  { flags: '--config <string>', help: 'Directory of client config files' },
  {
    flags: '-c, --context <string>',
    help: 'Context to use (overrides DOCKER_HOST and the context that "essaim context use" chose)',
  },
  { flags: '-D, --debug', help: 'Print the stack trace of an error' },
  { flags: '-H, --host <string>', help: 'Socket of the engine to connect to' },
  {
    flags: '-l, --log-level <string>',
    help: 'Logging level ("debug", "info", "warn", "error", "fatal")',
    default: 'info',
  },
  { flags: '--tls', help: 'Use TLS; implied by --tlsverify' },
  { flags: '--tlscacert <string>', help: 'Trust only certificates signed by this CA' },
  { flags: '--tlscert <string>', help: 'TLS certificate file' },
  { flags: '--tlskey <string>', help: 'TLS key file' },
  { flags: '--tlsverify', help: "Use TLS and verify the engine's certificate" },
  { flags: '-v, --version', help: 'Print version information and quit' },
]

/** @param words the command's names and arguments; none for completion */
function createCli(globals: GlobalOptions, signal: AbortSignal, words: readonly string[] = [], passedWords = 0): Cli {
  const { env } = process
  const { host, context } = globals
  let client: EngineClient | undefined
  return {
    client: () => (client ??= withWaitingLines(connect(globals, words), process.stderr)),
    env,
    argv: process.argv.slice(2),
    passedWords,
    configDir: globals.config ?? defaultConfigDir(env),
    context: { ...(host !== undefined && { host }), ...(context !== undefined && { name: context }) },
    // Getters, because Node opens a stream at its first use. A command that reads nothing does not need standard input.
    get stdin() {
      return process.stdin
    },
    get stdout() {
      return process.stdout
    },
    get stderr() {
      return process.stderr
    },
    now: () => Date.now(),
    signal,
  }
}

function connect(globals: GlobalOptions, words: readonly string[]): EngineClient {
  const { env } = process
  const endpoint = engineEndpoint(globals, env)
  const configDir = globals.config ?? defaultConfigDir(env)
  const name = contextInUse(configDir, env, { host: globals.host, name: globals.context })
  const warn = (text: string): void => void process.stderr.write(`WARNING: ${text}\n`)
  const expiry = words.join(' ') === 'key renew' || words.length === 0 ? undefined : warnOfExpiry(endpoint, Date.now())
  if (expiry !== undefined) warn(expiry)
  const others =
    name === DEFAULT_CONTEXT
      ? undefined
      : { ...readOtherManagers(configDir, name, endpoint), mayReplace: worksOnAnyManager(words) }
  return createEngineClient(endpoint, { apiVersion: env['DOCKER_API_VERSION'] || undefined, others, warn })
}

function engineEndpoint(globals: GlobalOptions, env: NodeJS.ProcessEnv): EngineEndpoint {
  try {
    return resolveEndpoint(endpointOptions(globals, env), env)
  } catch (error) {
    const where = hasCode(error, 'ssh-host') ? '' : 'unable to resolve docker endpoint: '
    throw invalidArgument('endpoint', `Failed to initialize: ${where}${messageOf(error)}`, { cause: error })
  }
}

function endpointOptions(globals: GlobalOptions, env: NodeJS.ProcessEnv): ConnectionFlags {
  return {
    configDir: globals.config ?? defaultConfigDir(env),
    ...(globals.host !== undefined && { host: globals.host }),
    ...(globals.context !== undefined && { context: globals.context }),
    ...(globals.tls !== undefined && { tls: globals.tls }),
    ...(globals.tlsverify !== undefined && { tlsVerify: globals.tlsverify }),
    ...(globals.tlscacert !== undefined && { tlsCaCert: globals.tlscacert }),
    ...(globals.tlscert !== undefined && { tlsCert: globals.tlscert }),
    ...(globals.tlskey !== undefined && { tlsKey: globals.tlskey }),
  }
}

/** Completes a command line, which may be unfinished. Uses the engine that its global flags name. */
async function completeLine(words: readonly string[]): Promise<number> {
  const { complete } = await import('./completion/index.ts')
  const globals = parseFlags(GLOBAL_OPTIONS, words.slice(0, -1), false)
  const cli = createCli(globals.is === 'parsed' ? globals.options : {}, new AbortController().signal)
  process.stdout.write(await complete(cli, GLOBAL_OPTIONS, words))
  return 0
}

/** Runs the command that the arguments name. Loads only its module, or all modules for help. */
async function main(argv: readonly string[]): Promise<number> {
  if (argv[0] === '__complete') return await completeLine(argv.slice(1))
  allowSlowHandshakes()
  const globals = parseFlags(GLOBAL_OPTIONS, argv, false)
  if (globals.is === 'error')
    return refuse(
      `${globals.message}\n\nUsage:  ${PROGRAM} [OPTIONS] COMMAND [ARG...]\n\nRun '${PROGRAM} --help' for more information\n`,
      FLAG_STATUS,
    )
  if (globals.is === 'help') return showProgramHelp()
  const level = globals.options['logLevel']
  if (typeof level === 'string' && !LOG_LEVELS.has(level)) return refuse(`Unable to parse logging level: ${level}\n`, 1)
  if (globals.options['version'] === true) {
    process.stdout.write(`Essaim version ${VERSION}\n`)
    return 0
  }
  const help = globals.args[0] === 'help'
  const words = help ? globals.args.slice(1) : globals.args
  const [name] = words
  if (name === undefined) return showProgramHelp()
  const unsupported = UNSUPPORTED.get(name)
  if (unsupported !== undefined) return refuse(`${PROGRAM}: ${PROGRAM} ${name} is not supported: ${unsupported}\n`, 1)
  if (!GROUPS.has(name))
    return refuse(
      `${PROGRAM}: unknown command: ${PROGRAM} ${name}\n\nRun '${PROGRAM} --help' for more information\n`,
      1,
    )
  const specs = await loadGroups(words)
  const located = locate(PROGRAM, specs, words)
  if (located === undefined) throw new TypeError(`the command ${name} is missing from its group`)
  if (help) {
    process.stdout.write(formatHelp(PROGRAM, located, process.stdout.columns))
    return 0
  }
  const reading = readCommandLine(PROGRAM, located, process.stdout.columns)
  if (reading.is === 'error') return refuse(reading.text, reading.status)
  if (reading.is === 'command') return await perform(reading, globals.options, located)
  ;(reading.asked ? process.stdout : process.stderr).write(reading.text)
  return 0
}

/** Prints an error, and returns the exit status. */
let report = (error: unknown): number => refuse(`${messageOf(error)}\n`, 1)

interface Reading {
  readonly command: CommandSpec
  readonly options: OptionValues
  readonly args: readonly string[]
}

async function perform({ command, options, args }: Reading, globals: OptionValues, located: Located): Promise<number> {
  const interrupt = new AbortController()
  const abort = (): void => interrupt.abort(new Error('interrupted'))
  if (command.endsByItself) catchEveryEnd(abort)
  else process.once('SIGINT', abort)
  const fault = configFault((globals['config'] as string | undefined) ?? defaultConfigDir(process.env))
  if (fault !== undefined) process.stderr.write(`WARNING: ${fault}\n`)
  report = (error) => failed(error, interrupt.signal, located, globals['debug'] === true)
  try {
    const words = [...located.path.split(' ').slice(1), ...args]
    const cli = createCli(globals, interrupt.signal, words, command.passThrough ? args.length : 0)
    return (await command.run(cli, args, withConfiguredFormat(command, options, cli.configDir))) ?? 0
  } catch (error) {
    return report(error)
  }
}

/** See `CommandSpec.endsByItself`. */
function catchEveryEnd(abort: () => void): void {
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT']) process.on(signal, abort)
  process.stdout.off('error', endWithReader).on('error', abort)
  process.stderr.on('error', abort)
}

function withConfiguredFormat(
  { configuredFormat }: CommandSpec,
  options: OptionValues,
  configDir: string,
): OptionValues {
  if (
    configuredFormat === undefined ||
    options['quiet'] === true ||
    (options['format'] ?? '') !== '' ||
    options['pretty'] === true
  )
    return options
  const format = readConfigFile(configDir)[configuredFormat]
  return format === undefined || format === '' ? options : { ...options, format }
}

async function showProgramHelp(): Promise<number> {
  const { programHelp } = await import('./flags/usage.ts')
  process.stdout.write(programHelp(PROGRAM, ABOUT, await sectionsOf(), GLOBAL_OPTIONS, process.stdout.columns))
  return 0
}

function refuse(text: string, status: number): number {
  process.stderr.write(text)
  return status
}

/**
 * Prints an error and returns the exit status. As in Docker, this is 125 for an invalid flag, which also prints the
 * usage. Other errors return 1 or the command's own status.
 */
function failed(error: unknown, signal: AbortSignal, located: Located, debug: boolean): number {
  if (signal.aborted) return 130
  if (debug && error instanceof Error) process.stderr.write(`${error.stack ?? ''}\n`)
  if (hasCode(error, 'flag-value'))
    return refuse(`${withShortName(error.message, located)}\n\n${usageHint(located)}`, FLAG_STATUS)
  const message = messageOf(error).replace(CONNECTION_LOST, 'the connection to the engine was lost')
  if (message !== '') process.stderr.write(`${message}\n`)
  const status = error instanceof EssaimError ? error.facts['exitStatus'] : undefined
  return typeof status === 'number' ? status : 1
}

/** Replaces `"--memory" flag` by `"-m, --memory" flag`. */
function withShortName(message: string, { spec }: Located): string {
  const options = 'options' in spec ? (spec.options ?? []) : []
  return message.replace(/ for "--([\w-]+)" flag/, (whole, long: string) => {
    const flag = options.map(toFlag).find((each) => each.long === long)
    return flag === undefined ? whole : ` for "${shown(flag)}" flag`
  })
}

function endWithReader(error: NodeJS.ErrnoException): void {
  // The reader closed the pipe, as in `essaim ps | head`.
  if (error.code === 'EPIPE') process.exit(0)
  throw error
}

guardTerminal(process.stdout)
guardTerminal(process.stderr)
process.stdout.on('error', endWithReader)

// Such as the error of a stream that nobody reads any more. `--debug` prints its stack trace.
process.on('uncaughtException', (error) => process.exit(report(error)))

// The bundle is a CommonJS module, which does not allow `await` at the top level.
void main(process.argv.slice(2)).then((status) => {
  process.exitCode = status
})
