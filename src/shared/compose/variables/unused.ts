/** Finds the stored variables that reach no service: for deployments, `stack env set` and `stack env apply`. */
import { listUnused, type VariableUsage } from '../../api-types/stack-variables.ts'
import type { ReleaseEffect } from '../../risks/index.ts'

/**
 * Returns one effect that names the unused keys, or none if all are used.
 * @param variablesOf such as `shop` or `--previews shop`
 */
export function listUnusedEffects(
  usage: VariableUsage,
  keys: readonly string[],
  variablesOf: string,
): readonly ReleaseEffect[] {
  const unused = listUnused(usage, keys)
  if (unused.length === 0) return []
  return [{ kind: 'unused-variables', variablesOf, keys: unused, envFiles: Object.keys(usage.EnvFiles) }]
}
