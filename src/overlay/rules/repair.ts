/**
 * Plans how to restore a table that another program has changed. Compares descriptions of the current and the expected
 * table (linux/nftables/read.ts). Pure.
 */
import { planWhole, type RuleCommand, type Ruleset, type TableChange } from '../model/ruleset.ts'

/**
 * Returns undefined when there is no difference. If only rules in the plane's own chains differ, these chains are
 * written again. Otherwise the whole table is. Both are a single transaction.
 */
export function planTableRepair(ruleset: Ruleset, expected: string, found: string): TableChange | undefined {
  if (expected === found) return undefined
  const chains = new Set<string>()
  for (const line of differingLines(expected.split('\n'), found.split('\n'))) {
    const [kind = '', name = ''] = line.split(' ')
    // Anonymous sets are created and deleted with their rule.
    if (isAnonymousSet(kind, name)) continue
    if (kind !== 'rule' || !ruleset.chains.has(name)) return planWhole(ruleset)
    chains.add(name)
  }
  if (chains.size === 0) return planWhole(ruleset)
  const commands = [...chains].sort().flatMap((chain): RuleCommand[] => [
    { do: 'flush chain', chain },
    { do: 'add rules', chain, rules: ruleset.chains.get(chain)?.rules ?? [] },
  ])
  return { family: ruleset.family, table: ruleset.table, commands }
}

const isAnonymousSet = (kind: string, name: string): boolean =>
  (kind === 'set' || kind === 'element') && (name === '__set' || name === '__map')

/** Returns the lines that one side has more often than the other. */
function differingLines(left: readonly string[], right: readonly string[]): readonly string[] {
  const surplus = new Map<string, number>()
  for (const line of left) surplus.set(line, (surplus.get(line) ?? 0) + 1)
  for (const line of right) surplus.set(line, (surplus.get(line) ?? 0) - 1)
  return [...surplus].flatMap(([line, count]) => (count === 0 || line === '' ? [] : [line]))
}
