/** Types of the client's commands. A command is a table that drives parsing, help and completion. */
import type { EngineClient } from './client.ts'
import type { ConfiguredFormat } from './config-file.ts'

/** The environment of a command: its streams, clock and engine client. Tests pass their own. */
export interface Cli {
  /** Returns the engine client. It is created at the first call, so that `--help` needs no engine. */
  client(): EngineClient
  /** The command line, without the program's name. */
  readonly argv: readonly string[]
  /** How many words at the end of `argv` are the arguments of a `passThrough` command. No flag can follow them. */
  readonly passedWords?: number
  readonly env: NodeJS.ProcessEnv
  readonly configDir: string
  /** The endpoint that the command line names with `--host` or `--context`. Empty when it names none. */
  readonly context: { readonly host?: string; readonly name?: string }
  readonly stdin: NodeJS.ReadStream
  readonly stdout: NodeJS.WriteStream
  readonly stderr: NodeJS.WriteStream
  /** Returns milliseconds since the Unix epoch. */
  now(): number
  /** Aborts at the first interrupt signal. */
  readonly signal: AbortSignal
}

/** `undefined` means success. */
export type ExitStatus = number | undefined

export interface OptionSpec {
  /** For example `-q, --quiet` or `--limit-memory <bytes>`. */
  readonly flags: string
  readonly help: string
  /** Its key in the values, if another flag has the usual one. A flag `--no-x` is then not negated. */
  readonly key?: string
  /** True when the option can be given several times. */
  readonly list?: boolean
  /** The values that completion offers. The command or the engine checks the value that the user gives. */
  readonly choices?: readonly string[]
  readonly hidden?: boolean
  /** True for `--flag` and `--flag=false`, where false differs from an omitted flag. */
  readonly bool?: boolean
  readonly default?: string | boolean
}

/** Values by the flag's name in camel case. `--no-trunc` sets `trunc` to false, and `trunc` is true by default. */
export type OptionValues = Readonly<Record<string, string | boolean | readonly string[] | undefined>>

export interface CommandSpec {
  /** For example `create`, without the name of the group. */
  readonly name: string
  /** For example `<image> [command...]`. */
  readonly arguments?: string
  readonly aliases?: readonly string[]
  readonly help: string
  readonly options?: readonly OptionSpec[]
  /** Advice for flags that users may expect, by their spelling: `--hash`. */
  readonly unsupported?: Readonly<Record<string, string>>
  /** The arguments as help shows them, if `arguments` does not describe them well: `IMAGE [COMMAND] [ARG...]`. */
  readonly usage?: string
  /**
   * Whether the usage line shows `[OPTIONS]`. By default, it does when the command has options. Docker's usage lines
   * sometimes differ.
   */
  readonly optionsShown?: boolean
  /** All full names of a command that has several, for help: `container run`, `run`. */
  readonly knownAs?: readonly string[]
  /** True when options end at the first argument, because the rest belongs to the container. */
  readonly passThrough?: boolean
  /**
   * True if the command must not end in the middle of its work. Every signal that asks it to end, and the loss of its
   * output, then only abort `Cli.signal`.
   */
  readonly endsByItself?: boolean
  readonly hidden?: boolean
  /** Key in config.json of the user's default for `--format`. */
  readonly configuredFormat?: ConfiguredFormat
  /**
   * True when the command shows its help if no flag is given. Its options must have no `default`, which would count as
   * a given flag.
   */
  readonly needsFlags?: boolean
  run(cli: Cli, args: readonly string[], options: OptionValues): Promise<ExitStatus>
}

export interface GroupSpec {
  readonly name: string
  readonly help: string
  readonly commands: readonly (CommandSpec | GroupSpec)[]
  /** Flags that stand between the group's name and the command's. The command gets their values with its own. */
  readonly options?: readonly OptionSpec[]
  /** Advice for commands and flags that users may expect, by their spelling: `watch`, `--dry-run`. */
  readonly unsupported?: Readonly<Record<string, string>>
  /** The name of the command that runs if the command line names none. Without it, the group shows its help. */
  readonly defaultCommand?: string
  readonly aliases?: readonly string[]
}

export function isGroup(spec: CommandSpec | GroupSpec): spec is GroupSpec {
  return 'commands' in spec
}
