/** The labels that say which application an object belongs to. */

export const STACK_LABEL = 'com.docker.stack.namespace'
/** The image of a stack's service as its file names it. */
export const IMAGE_LABEL = 'com.docker.stack.image'
export const COMPOSE_LABEL = 'com.docker.compose.project'

/** Returns the name of an object's stack or Compose project, or ''. */
export function stackOf(labels: Readonly<Record<string, string>> | undefined): string {
  return labels?.[STACK_LABEL] ?? labels?.[COMPOSE_LABEL] ?? ''
}

/**
 * Names the stack of an object that a deployer has created outside a stack file. `stack rm` leaves such objects alone.
 */
export const OWNER_LABEL = 'essaim.owner'

/** On a container with a granted directory or volume. The node then checks that no real path amounts to root. */
export const GRANTED_LABEL = 'essaim.granted'

/** Returns the stack that owns an object, or ''. The leader checks these labels whenever a deployer writes them. */
export function ownerOf(labels: Readonly<Record<string, string>> | undefined): string {
  return labels?.[STACK_LABEL] ?? labels?.[OWNER_LABEL] ?? ''
}

/**
 * The leader puts this label on the services of a delegated stack. Such a service refers only to the middlewares,
 * balancers and login services of its stack, and no other stack refers to its own. The value lists the middlewares that
 * it was granted.
 */
export const CONFINED_LABEL = 'essaim.http.confined'

/** Returns true for a name such as `shop-eu-db-1`, which does not show whether its stack is `shop` or `shop-eu`. */
export const looksLikeComposeName = (name: string): boolean => /-\d+$/.test(name) && name.split('-').length > 2

/**
 * Returns whether other stacks resolve this name of such a service. Without the stack's prefix, it must not look like a
 * domain, or like a service or a replica of theirs.
 */
export function isPublicAlias(stack: string, name: string): boolean {
  if (name.toLowerCase().startsWith(`${stack.toLowerCase()}_`)) return true
  return !/[._]/.test(name) && !looksLikeComposeName(name)
}

/**
 * The first word in the key of a volume that stands for a directory of a project: `./data/db` becomes `dir-data-db`.
 */
export const DIRECTORY_VOLUME_WORD = 'dir'

/** On a service: the container's ports that are meant to be public, separated by commas. */
export const PUBLIC_PORTS_LABEL = 'essaim.public-ports'

/** Has the value `vip` on a service whose file asks for that mode. A spec cannot tell this from the default. */
export const ENDPOINT_MODE_LABEL = 'essaim.endpoint-mode'
