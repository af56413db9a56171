/** Parses essaimd's command line, using the table of flags. */
import { readFileSync } from 'node:fs'
import { Command, Option } from 'commander'
import { invalidArgument, systemErrorCode } from '../../shared/base/errors.ts'
import { decodeText } from '../../shared/base/text.ts'
import {
  toConfiguration,
  mergeSettings,
  settingsOfFile,
  type Configuration,
  type Settings,
  type SettingValue,
} from './configuration.ts'
import { FLAGS, type DaemonFlag } from './flags.ts'

const DEFAULT_CONFIG_FILE = '/etc/essaim/daemon.json'

export interface CommandLine {
  readonly configuration: Configuration
  /** Check the configuration and exit. */
  readonly validate: boolean
}

const collect = (value: string, before: readonly string[] | undefined): readonly string[] => [...(before ?? []), value]

function createOption(flag: DaemonFlag): Option {
  const names = `${flag.short === undefined ? '' : `-${flag.short}, `}--${flag.name}`
  const option = new Option(flag.kind === 'flag' ? `${names} [bool]` : `${names} <${flag.value ?? 'value'}>`, flag.help)
  if (flag.disposition.is === 'harmless') option.hideHelp()
  if (flag.kind === 'list' || flag.kind === 'pairs') option.argParser(collect)
  if (flag.kind === 'number') option.argParser((value) => parseInteger(flag, value))
  if (flag.kind === 'flag') option.argParser((value) => parseBoolean(flag, value)).preset('true')
  return option
}

/** Splits `-H=unix:///path`, which dockerd accepts. Commander would read the `=` as part of the value. */
function splitShort(argument: string): readonly string[] {
  const [, flag, value] = /^(-[a-zA-Z])=(.*)$/s.exec(argument) ?? []
  return flag === undefined || value === undefined ? [argument] : [flag, value]
}

function parseInteger(flag: DaemonFlag, value: string): number {
  if (/^-?\d+$/.test(value)) return Number(value)
  throw invalidArgument(
    'configuration',
    `invalid argument "${value}" for "--${flag.name}" flag: an integer is expected`,
  )
}

function parseBoolean(flag: DaemonFlag, value: string): boolean {
  if (['true', '1', 't'].includes(value.toLowerCase())) return true
  if (['false', '0', 'f'].includes(value.toLowerCase())) return false
  throw invalidArgument(
    'configuration',
    `invalid argument "${value}" for "--${flag.name}" flag: true or false is expected`,
  )
}

/**
 * Returns the flags that the user set, by their names in `FLAGS`. Commander stores them under other names: `data-root`
 * as `dataRoot`, and `no-x` as `x` with a default of true.
 */
function settingsOf(command: Command): Settings {
  const settings = new Map<string, SettingValue>()
  for (const flag of FLAGS) {
    const attribute = flag.name
      .replace(/^no-/, '')
      .replace(/-([a-z0-9])/g, (_whole, letter: string) => letter.toUpperCase())
    if (command.getOptionValueSource(attribute) !== 'cli') continue
    const value: unknown = command.getOptionValue(attribute)
    if (value !== undefined) settings.set(flag.name, value as SettingValue)
  }
  return settings
}

function settingsOfConfigFile(named: string | undefined): Settings {
  const file = named ?? DEFAULT_CONFIG_FILE
  try {
    return settingsOfFile(decodeText(readFileSync(file)), file)
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT' && named === undefined) return new Map()
    throw error
  }
}

/**
 * Reads the command line and the configuration file. `--help` and `--version` print and exit.
 * @throws `configuration` with the setting's name and the allowed values
 */
export function readCommandLine(argv: readonly string[], version: string): CommandLine {
  const command = new Command('essaimd')
    .description('The node daemon of Essaim: containers, images, networks and the swarm, behind the Docker Engine API')
    .version(version, '-v, --version')
    .allowExcessArguments(false)
    // By default, Commander's help adds `(preset: "true")` to each boolean flag.
    .configureHelp({ optionDescription: (option) => option.description })
    .showHelpAfterError('See essaimd --help')
  for (const flag of FLAGS) command.addOption(createOption(flag))
  command.parse(argv.flatMap(splitShort), { from: 'user' })
  const flags = settingsOf(command)
  const file = settingsOfConfigFile(flags.get('config-file') as string | undefined)
  return { configuration: toConfiguration(mergeSettings(flags, file)), validate: flags.get('validate') === true }
}
