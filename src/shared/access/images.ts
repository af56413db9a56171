/**
 * Decides which images a delegated stack may use. Nodes share images without a registry login, so knowing a name or
 * digest must not give access to an image. essaimd applies these rules, because only essaimd talks to registries
 * (`src/daemon/users/images.ts`).
 */
import type { StoredUser } from '../../../proto/gen/objects.ts'
import { canonical } from '../syntax/image-reference.ts'
import { refusal } from './refusals.ts'
import { grantsOf, isStackAccount } from './users.ts'
import { nameOf } from '../service-spec/lookups.ts'

/**
 * The registries that need no grant. They check who may read an image, and no user controls their addresses. A user's
 * own registry could redirect nodes to internal addresses, or claim to have the layers of other images.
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

/**
 * Authorises the use of a registry, which must be public or granted.
 * @throws permission-denied `not-granted`
 */
export function authorizeRegistry(user: StoredUser, field: string, host: string): void {
  if (!PUBLIC_REGISTRIES.includes(host) && !grantsOf(user, 'Registries').includes(host))
    throw refusal(user, field, `use the registry ${host}`, ['Registries', host])
}

/**
 * Returns whether an admin has granted the image to the user's stack.
 * @param name the image's name without tag and digest
 */
export function isSharedImage(user: StoredUser, name: string): boolean {
  return grantsOf(user, 'Images').some((granted) => canonical(granted) === canonical(name))
}

/**
 * Returns the name prefix for images that the user loads. No registry can be under `.invalid` (RFC 6761). The prefix
 * contains part of the user's id, so a later user with the same name gets another prefix.
 */
export const loadedPrefix = (user: StoredUser): string =>
  // A stack's account loads no images, and its name is not a valid host name.
  isStackAccount(user) ? 'stack.invalid/' : `${nameOf(user)}-${user.id.slice(0, 6)}.invalid/`

/** Returns the stored name of an image that the user loads as `name`. `name` has no tag or digest. */
export function loadedName(user: StoredUser, name: string): string {
  const prefix = loadedPrefix(user)
  return name.startsWith(prefix) ? name : prefix + name.toLowerCase().replace(':', '-')
}
