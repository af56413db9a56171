/** Writes the text of `--help` in Docker's layout. */
import type { CommandSpec, GroupSpec, OptionSpec } from '../command.ts'
import { DAILY_COMMANDS } from './daily-commands.ts'
import { toFlag } from './index.ts'

/** The width that Docker uses when the output is not a terminal. */
const DEFAULT_COLUMNS = 80
/** Minimum width of the help column. A narrower one would be hard to read. */
const MIN_HELP_COLUMNS = 24

/** Returns a usage line such as `essaim run [OPTIONS] IMAGE [COMMAND] [ARG...]`. */
export function usageLine(path: string, spec: CommandSpec | GroupSpec): string {
  if ('commands' in spec) return spec.options ? `${path} [OPTIONS] COMMAND` : `${path} COMMAND`
  const words = spec.usage ?? argumentWords(spec.arguments)
  return [
    path,
    ...((spec.optionsShown ?? (spec.options ?? []).length > 0) ? ['[OPTIONS]'] : []),
    ...(words === '' ? [] : [words]),
  ].join(' ')
}

/** Converts `<container...>` to `CONTAINER [CONTAINER...]`, and `[name]` to `[NAME]`. */
function argumentWords(notation: string | undefined): string {
  return (notation ?? '')
    .split(' ')
    .filter((word) => word !== '')
    .map((word) => {
      const name = word.replace(/[<>[\].]/g, '').toUpperCase()
      if (!word.includes('...')) return word.startsWith('[') ? `[${name}]` : name
      return word.startsWith('[') ? `[${name}...]` : `${name} [${name}...]`
    })
    .join(' ')
}

export function commandHelp(
  path: string,
  spec: CommandSpec,
  aliases: readonly string[],
  columns = DEFAULT_COLUMNS,
): string {
  const options = (spec.options ?? []).filter((option) => option.hidden !== true)
  return [
    `Usage:  ${usageLine(path, spec)}`,
    '',
    spec.help,
    ...(aliases.length > 1 ? ['', 'Aliases:', `  ${aliases.join(', ')}`] : []),
    ...exampleLines(path),
    ...(options.length > 0 ? ['', 'Options:', optionTable(options, columns)] : []),
    '',
  ].join('\n')
}

export function groupHelp(path: string, spec: GroupSpec, columns = DEFAULT_COLUMNS): string {
  const options = (spec.options ?? []).filter((option) => option.hidden !== true)
  const commands = spec.commands.filter((each) => !('hidden' in each) || !each.hidden)
  return [
    `Usage:  ${usageLine(path, spec)}`,
    '',
    spec.help,
    ...exampleLines(path),
    ...(options.length > 0 ? ['', 'Options:', optionTable(options, columns)] : []),
    '',
    'Commands:',
    commandTable(commands),
    '',
    `Run '${path} COMMAND --help' for more information on a command.`,
    '',
  ].join('\n')
}

function exampleLines(path: string): readonly string[] {
  const withoutProgram = path.slice(path.indexOf(' ') + 1)
  const daily = DAILY_COMMANDS.find(({ name }) => name === withoutProgram)
  if (daily === undefined) return []
  // An interactive zsh would take a `# comment` for a command.
  const examples = Object.entries(daily.examples).map(([purpose, words]) =>
    `  ${purpose}:\n    ${path} ${words}`.trimEnd(),
  )
  return ['', 'Examples:', ...examples]
}

export interface Section {
  readonly title: string
  readonly commands: readonly { readonly name: string; readonly help: string }[]
}

export function programHelp(
  name: string,
  help: string,
  sections: readonly Section[],
  options: readonly OptionSpec[],
  columns = DEFAULT_COLUMNS,
): string {
  return [
    `Usage:  ${name} [OPTIONS] COMMAND`,
    '',
    help,
    ...sections
      .filter(({ commands }) => commands.length > 0)
      .flatMap(({ title, commands }) => ['', `${title}:`, commandTable(commands)]),
    '',
    'Global Options:',
    optionTable(options, columns),
    '',
    `Run '${name} COMMAND --help' for more information on a command.`,
    '',
  ].join('\n')
}

const NAME_WIDTH = 12

function commandTable(commands: readonly { readonly name: string; readonly help: string }[]): string {
  const width = Math.max(NAME_WIDTH, ...commands.map(({ name }) => name.length + 2))
  return commands.map(({ name, help }) => `  ${name.padEnd(width)}${help.split('\n', 1)[0] ?? ''}`).join('\n')
}

function optionTable(options: readonly OptionSpec[], columns: number): string {
  const rows = [...options]
    .map((option) => ({ option, flag: toFlag(option) }))
    .sort((a, b) => (a.flag.long < b.flag.long ? -1 : 1))
  const lefts = rows.map(
    ({ flag }) =>
      `  ${flag.short === undefined ? '   ' : `-${flag.short},`} --${flag.long}${flag.kind === 'value' ? ` ${flag.value}` : ''}`,
  )
  const width = Math.max(...lefts.map((left) => left.length)) + 3
  return rows
    .map(({ option }, index) => {
      const lines = wrapped(option.help + defaultText(option), Math.max(MIN_HELP_COLUMNS, columns - width))
      return lines.map((line, at) => (at === 0 ? (lefts[index] ?? '') : '').padEnd(width) + line).join('\n')
    })
    .join('\n')
}

function defaultText({ default: value }: OptionSpec): string {
  if (value === undefined || value === false || value === '' || Array.isArray(value)) return ''
  return ` (default ${typeof value === 'string' && !/^-?\d+(\.\d+)?$/.test(value) ? JSON.stringify(value) : String(value)})`
}

function wrapped(text: string, width: number): readonly string[] {
  const lines: string[] = []
  for (const word of text.split(' ')) {
    const last = lines.at(-1)
    if (last !== undefined && last.length + 1 + word.length <= width) lines[lines.length - 1] = `${last} ${word}`
    else lines.push(word)
  }
  return lines
}
