/**
 * Formats changes of tables as text for `nft -f`. The text is shown to people and in errors. Tests also use it to
 * compare the plane's messages with nft's.
 *
 * Each rule ends with a newline, because nft refuses a chain on one line. `delete table` fails if the table does not
 * exist, and nft 1.0.6 has no `destroy table`. So a table is declared before it is deleted.
 */
import type { RuleCommand, Ruleset, SetElement, TableChange } from './ruleset.ts'

const element = ([key, value]: SetElement): string => (value === '' ? key : `${key} : ${value}`)

const sorted = <T>(map: ReadonlyMap<string, T>): [string, T][] =>
  [...map].sort(([left], [right]) => (left < right ? -1 : 1))

export function changeText(change: TableChange | undefined): string {
  return change === undefined
    ? ''
    : change.commands.map((command) => commandText(`${change.family} ${change.table}`, command)).join('')
}

/**
 * Formats one command, with a newline at its end.
 *
 * @param name family and table
 */
export function commandText(name: string, command: RuleCommand): string {
  switch (command.do) {
    case 'remove':
      return `table ${name}\ndelete table ${name}\n`
    case 'fill':
      return rulesetText(name, command.ruleset)
    case 'add set':
      return `add ${command.kind} ${name} ${command.set} { ${command.declaration}; }\n`
    case 'delete set':
      return `delete ${command.kind} ${name} ${command.set}\n`
    case 'add elements':
    case 'delete elements':
      return `${command.do.replace('elements', 'element')} ${name} ${command.set} { ${command.elements.map(element).join(', ')} }\n`
    case 'add chain':
      return `add chain ${name} ${command.chain}${command.hook === undefined ? '' : ` { ${command.hook}; }`}\n`
    case 'flush chain':
    case 'delete chain':
      return `${command.do} ${name} ${command.chain}\n`
    case 'add rules':
      return command.rules.map((rule) => `add rule ${name} ${command.chain} ${rule}\n`).join('')
  }
}

function rulesetText(name: string, ruleset: Ruleset): string {
  const lines = [`table ${name} {`]
  // Chains that are only jumped to are declared first, so that maps can refer to them.
  for (const [chain, { hook }] of sorted(ruleset.chains)) if (hook === undefined) lines.push(` chain ${chain} {`, ' }')
  for (const [set, object] of sorted(ruleset.sets)) {
    lines.push(` ${object.kind} ${set} {`, `  ${object.declaration}`)
    if (object.elements.size > 0) lines.push(`  elements = { ${sorted(object.elements).map(element).join(', ')} }`)
    lines.push(' }')
  }
  for (const [chain, { hook, rules }] of sorted(ruleset.chains)) {
    lines.push(` chain ${chain} {`)
    if (hook !== undefined) lines.push(`  ${hook};`)
    for (const rule of rules) lines.push(`  ${rule}`)
    lines.push(' }')
  }
  return [...lines, '}', ''].join('\n')
}
