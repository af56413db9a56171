/**
 * The optimistic lock for updates by clients. Compares the version that the client read with the version at which the
 * spec was last written.
 */
import { conflict } from '../../shared/base/errors.ts'
import type { Meta } from '../../../proto/gen/objects.ts'

/** The text is exactly swarm's, because client programs search for it. */
export function outOfSequence(): Error {
  return conflict('out-of-sequence', 'update out of sequence')
}

/**
 * Refuses an update if the client has not seen the spec that it replaces. Versions in which managers only recorded a
 * state, a role or progress do not count. So a node can be demoted during its promotion, and a service can be updated
 * during an update.
 * @param version of the object that the client read
 * @throws conflict `out-of-sequence`
 */
export function requireSpecSeen(meta: Meta | undefined, version: number): void {
  const { version: now = 0, specBase = 0 } = meta ?? {}
  // Below zero, the version is provisional: the current entry has changed the object, so no client can have read it.
  const tooNew = now >= 0 && version > now
  if (version <= specBase || tooNew) throw outOfSequence()
}
