/** Parses `--node-generic-resource`. Follows swarmkit, api/genericresource/parse.go. */
import type { GenericResource } from '../../../proto/gen/objects.ts'
import { invalidArgument } from '../../shared/base/errors.ts'

const wrong = (text: string, problem: string): Error =>
  invalidArgument('configuration', `--node-generic-resource: "${text}" ${problem}`)

/**
 * Parses entries such as `gpu=UUID1`, a named resource, and `ssd=3`, a count. A kind has either names or one count.
 * @throws invalid-argument `configuration`
 */
export function parseGenericResources(entries: readonly string[]): readonly GenericResource[] {
  const resources = entries.map(parseEntry)
  for (const { kind, discrete } of resources) {
    if (discrete !== undefined && resources.filter((other) => other.kind === kind).length > 1)
      throw wrong(kind, 'must have either names or one count')
  }
  return resources
}

function parseEntry(entry: string): GenericResource {
  const [kind, value, ...rest] = entry.split('=').map((part) => part.trim())
  if (!kind || !value || rest.length > 0) throw wrong(entry, 'must be kind=value')
  if (!/^[-+]?\d+$/.test(value)) return { kind, named: value }
  if (value.startsWith('-')) throw wrong(entry, 'must not be negative')
  return { kind, discrete: Number(value) }
}
