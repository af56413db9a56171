/** Tells which warnings about stored variables a user has seen, from what the running release has recorded. */
import { listUnused, parseKey, type KeptEnvFiles, type VariableUsage } from '../../api-types/stack-variables.ts'
import type { ReleaseEffect } from '../../risks/index.ts'
import { listKeptLines } from './kept-files.ts'

/**
 * Returns true if the running release has had the same cause. A variable that was stored since then got its warning
 * from `stack env set`.
 *
 * A missing env file is always named, because the record does not show since when it is missing.
 */
export function wasMentioned(
  effect: ReleaseEffect,
  usage: VariableUsage | undefined,
  kept: KeptEnvFiles | undefined,
): boolean {
  if (usage === undefined) return false
  if (effect.kind === 'unused-variables') return listUnused(usage, effect.keys).length === effect.keys.length
  if (effect.kind === 'withheld-variables')
    return (
      Object.hasOwn(usage.EnvFiles, effect.envFile) && effect.names.every((name) => usage.Ambiguous?.includes(name))
    )
  if (effect.kind !== 'overriding-variables') return false
  // The record has only the local lines that were in effect.
  const effective = new Set(listKeptLines(kept).map(({ Name }) => Name))
  return listUnused(usage, effect.keys).length === 0 && effect.keys.every((key) => !effective.has(parseKey(key).name))
}
