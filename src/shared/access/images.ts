/**
 * The rules for images. Nodes share images without a login, so a name or a digest alone must not be enough. essaimd
 * applies these rules, because only it talks to registries (`src/daemon/users/images.ts`).
 */
import type { StoredUser } from '../../../proto/gen/objects.ts'
import { canonical } from '../syntax/image-reference.ts'
import { grantsOf, isStackAccount, nameOf, refusal } from './users.ts'

/**
 * Registries that check who may read an image, and whose addresses a user cannot choose. A registry of the user's own
 * could send the nodes to inner addresses, or claim to have the layers of other images.
 */
const PUBLIC_REGISTRIES = [
  'docker.io',
  'gcr.io',
  'ghcr.io',
  'lscr.io',
  'mcr.microsoft.com',
  'public.ecr.aws',
  'quay.io',
  'registry.gitlab.com',
  'registry.k8s.io',
]

/** @throws permission-denied `not-granted` */
export function judgeRegistry(user: StoredUser, field: string, host: string): void {
  if (!PUBLIC_REGISTRIES.includes(host) && !grantsOf(user, 'Registries').includes(host))
    throw refusal(user, field, `use the registry ${host}`, ['Registries', host])
}

/** @param name without tag and digest */
export function isSharedImage(user: StoredUser, name: string): boolean {
  return grantsOf(user, 'Images').some((granted) => canonical(granted) === canonical(name))
}

/** No registry can have this name (RFC 6761). A later user with the same name gets another prefix. */
export const loadedPrefix = (user: StoredUser): string =>
  // The account of a stack loads no images, and its name is no host name.
  isStackAccount(user) ? 'stack.invalid/' : `${nameOf(user)}-${user.id.slice(0, 6)}.invalid/`

/** Returns the name under which an image is stored that the user loads as `name`, which has no tag or digest. */
export function loadedName(user: StoredUser, name: string): string {
  const prefix = loadedPrefix(user)
  return name.startsWith(prefix) ? name : prefix + name.toLowerCase().replace(':', '-')
}
