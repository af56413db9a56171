/** The command `essaim system check`, which checks whether this machine can be a node. It needs no engine. */
import type { Finding, Verdict } from '../../preflight/index.ts'
import type { CommandSpec } from '../command.ts'
import { jsonOf } from '../template/functions.ts'

const SHOWN: Readonly<Record<Verdict, string>> = { fit: 'ok', limited: 'LIMITED', unfit: 'MISSING' }

/**
 * Returns one line per finding. If the machine lacks a feature, the lines below say why it is needed and what to do.
 */
export function renderFindings(findings: readonly Finding[]): string {
  const width = Math.max(...findings.map(({ name }) => name.length))
  const lines = findings.flatMap(({ name, verdict, detail, purpose, remedy }) => [
    `${SHOWN[verdict].padEnd(7)}  ${name.padEnd(width)}  ${detail}`,
    ...(verdict === 'fit'
      ? []
      : [`${' '.repeat(11 + width)}needed for: ${purpose}`, `${' '.repeat(11 + width)}to do: ${remedy}`]),
  ])
  const count = (verdict: Verdict): number => findings.filter((each) => each.verdict === verdict).length
  const limits =
    count('limited') === 0 ? '' : `, with ${count('limited')} limitation${count('limited') === 1 ? '' : 's'}`
  const summary =
    count('unfit') === 0
      ? `This machine is fit${limits}.`
      : `This machine is not fit: ${count('unfit')} missing${limits}.`
  return `${lines.join('\n')}\n\n${summary}\n`
}

export const check: CommandSpec = {
  name: 'check',
  help: 'Check whether this machine can be a node, and show how to fix problems',
  options: [
    { flags: '--format <string>', help: "'text' or 'json'", choices: ['text', 'json'], default: 'text' },
    { flags: '-q, --quiet', help: 'Print only what is missing' },
  ],
  async run({ stdout }, _args, options) {
    const { examine, thisMachine } = await import('../../preflight/index.ts')
    const findings = await examine(thisMachine)
    const unfit = findings.filter(({ verdict }) => verdict === 'unfit')
    if (options['format'] === 'json') stdout.write(`${jsonOf(findings)}\n`)
    else if (options['quiet'] !== true) stdout.write(renderFindings(findings))
    else for (const { name, detail, remedy } of unfit) stdout.write(`${name}: ${detail}: ${remedy}\n`)
    return unfit.length === 0 ? 0 : 1
  },
}
