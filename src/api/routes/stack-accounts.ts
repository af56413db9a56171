/** Reads the grants of a stack from the leader. */
import type { StoredUser } from '../../../proto/gen/objects.ts'
import { ignoreClass } from '../../shared/base/errors.ts'
import type { ControlClient } from '../control-client.ts'

/** Returns undefined while the leader has version 0.3, which applies its own rules. */
export function findStackAccount(
  control: Pick<ControlClient, 'getStackAccount'>,
  stack: string,
  signal: AbortSignal,
): Promise<StoredUser | undefined> {
  return control.getStackAccount({ reference: stack }, signal).catch(ignoreClass('not-implemented'))
}
