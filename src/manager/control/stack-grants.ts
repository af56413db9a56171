/** Stores the permissions that an admin grants to a stack. See `src/shared/access/stack-grants.ts`. */
import { StoredUser, type ApiSettings, type UserSpec } from '../../../proto/gen/objects.ts'
import { stackAccountId } from '../../shared/access/index.ts'
import type { WriteView } from '../store/contract.ts'

/**
 * Replaces the account of a stack. An account without grants and limits is not stored.
 *
 * @param spec has passed `validateUserSpec`; undefined takes everything back
 */
export function putStackAccount(
  view: WriteView,
  stack: string,
  spec: UserSpec | undefined,
  previews = view.get('user', stackAccountId(stack))?.previews ?? {},
): void {
  const id = stackAccountId(stack)
  const stored = view.get('user', id)
  if (spec === undefined || (isEmpty(spec) && Object.keys(previews).length === 0)) {
    if (stored !== undefined) view.remove('user', id)
  } else if (stored === undefined) view.create('user', { ...StoredUser.create({ id }), spec, previews })
  else view.update('user', { ...stored, spec, previews })
  const cluster = view.cluster()
  if (cluster?.api !== undefined) view.update('cluster', { ...cluster, api: nextRevision(cluster.api) })
}

/** The new revision makes every manager read the users again. */
export const nextRevision = (api: ApiSettings): ApiSettings => ({ ...api, revision: api.revision + 1 })

const isEmpty = ({ grants, memoryBytes, nanoCpus, tasks, imageBytes, workersOnly }: UserSpec): boolean =>
  Object.keys(grants).length === 1 && memoryBytes + nanoCpus + tasks + imageBytes === 0 && workersOnly !== true
