/** Names and labels of a stack's objects. Follows docker/cli, cli/compose/convert. */
import type { NetworkCreateRequest } from '../api-types/networks.ts'
import type { Driver } from '../api-types/swarm.ts'
import { errorAt } from './errors.ts'
import type { ComposeService, ResourceNaming, ResourceKind, ServiceNetwork } from './schema.ts'

export { IMAGE_LABEL, STACK_LABEL as NAMESPACE_LABEL } from '../base/stack-labels.ts'

/** Networks that exist on every node. Services have no DNS names in them. */
export const NODE_NETWORKS: readonly string[] = ['host', 'bridge', 'none']
export interface StackNetwork {
  readonly name: string
  readonly external: boolean
  readonly request: NetworkCreateRequest
}

export interface StackFile {
  readonly name: string
  readonly external: boolean
  readonly labels: Record<string, string>
  /** In base64. Undefined for external secrets and configs. */
  readonly data?: string
  readonly templating?: { readonly Name: string }
  /** The external driver that stores the data, instead of the cluster. */
  readonly driver?: Driver
}

/** Returns the settings of a service by the key of each of its networks. A service that names none uses `default`. */
export function networksOf({ networks }: ComposeService): ReadonlyMap<string, ServiceNetwork> {
  return networks !== undefined && networks.size > 0 ? networks : new Map([['default', {}]])
}

/** The name of a service or network is one DNS label in a cluster, whereas Compose allows dots. */
export const withoutDots = (name: string): string => name.replaceAll('.', '-')

/**
 * Returns an object's name in the swarm. Unless it is external or has a `name`, that starts with the stack's name.
 * @throws invalid-argument `compose-file`
 */
export function nameOf(
  kind: ResourceKind,
  key: string,
  { name: written, external = false }: ResourceNaming,
  namespace: string,
): { readonly name: string; readonly external: boolean } {
  if (written === '' && !external) throw errorAt(`${kind}.${key}.name`, `${kind}.${key}.name must not be empty`)
  const name = written ?? (external ? key : `${namespace}_${key}`)
  return { name: kind === 'networks' ? withoutDots(name) : name, external }
}
