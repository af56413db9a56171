/** Remembers what the backup labels of stored services say. */
import type { ServiceSpec } from '../../../proto/gen/objects.ts'
import { readBackupPolicy, type BackupPolicy } from '../../shared/backups/labels.ts'
import { hasCode, messageOf } from '../../shared/base/errors.ts'

export { BACKUP, checkBackupLabels, type BackupPolicy } from '../../shared/backups/labels.ts'

const NO_POLICY: BackupPolicy = { excluded: [], excludesPath: () => false, test: 'true' }

/** Specs are immutable. */
const parsed = new WeakMap<ServiceSpec, BackupPolicy>()

/**
 * Returns the policy of a stored spec. With invalid labels, everything is backed up by the cluster's rules.
 * @throws invalid-argument `bad-label`
 */
export function parseBackupPolicy(spec: ServiceSpec): BackupPolicy {
  try {
    if (!parsed.has(spec)) parsed.set(spec, readBackupPolicy(spec))
  } catch (error) {
    if (!hasCode(error, 'bad-label')) throw error
    parsed.set(spec, { ...NO_POLICY, problem: messageOf(error) })
  }
  return parsed.get(spec) ?? NO_POLICY
}
