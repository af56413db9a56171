/** Names and labels of a stack's objects. Follows docker/cli, cli/compose/convert. */
import { errorAt } from './errors.ts'
import { isRecord } from './schema.ts'
import { parseBool, parseText, type Tree } from './values.ts'

export { IMAGE_LABEL, STACK_LABEL as NAMESPACE_LABEL } from '../base/stack-labels.ts'

/** Networks that exist on every node. Services have no DNS names in them. */
export const NODE_NETWORKS: readonly string[] = ['host', 'bridge', 'none']
export interface StackNetwork {
  readonly name: string
  readonly external: boolean
  readonly request: Record<string, unknown>
}

export interface StackFile {
  readonly name: string
  readonly external: boolean
  readonly labels: Record<string, string>
  /** In base64. Undefined for external secrets and configs. */
  readonly data?: string
  readonly templating?: Record<string, unknown>
  /** The external driver that stores the data, instead of the cluster. */
  readonly driver?: Record<string, unknown>
}

/**
 * Returns an object's name in the swarm. Understands `external: true`, `external: {name: x}` and `name: x`.
 * @throws invalid-argument `compose-file`
 */
export function nameOf(
  kind: string,
  key: string,
  value: Tree,
  namespace: string,
): { readonly name: string; readonly external: boolean } {
  const { external } = value
  const named = parseText(value['name'])
  if (isRecord(external)) return { name: parseText(external['name']) ?? named ?? key, external: true }
  if (parseBool(external) === true) return { name: named ?? key, external: true }
  if (named !== undefined && named === '') throw errorAt(`${kind}.${key}.name`, `${kind}.${key}.name must not be empty`)
  return { name: named ?? `${namespace}_${key}`, external: false }
}
