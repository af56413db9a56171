/** The recovery key, and the passwords that are derived from it. */
import { createHash, createHmac } from 'node:crypto'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { Random } from '../../shared/base/random.ts'

const PREFIX = 'ESSAIM-1-'
/** The key has 160 bits. It is printed in hexadecimal, so that users can type it in from paper. */
const KEY_BYTES = 20
const CHECK_DIGITS = 5

function formatKey(digits: string): string {
  const check = createHash('sha256').update(digits).digest('hex').slice(0, CHECK_DIGITS).toUpperCase()
  return `${PREFIX}${digits.replace(/.{5}/g, '$&-')}${check}`
}

export function createRecoveryKey(random: Random): string {
  return formatKey(Buffer.from(random.bytes(KEY_BYTES)).toString('hex').toUpperCase())
}

/**
 * Validates a recovery key, and returns its canonical form. Ignores case and white space.
 *
 * @throws invalid-argument `invalid-recovery-key`
 */
export function parseRecoveryKey(text: string): string {
  const key = text.replace(/\s/g, '').toUpperCase()
  if (!/^ESSAIM-1(-[0-9A-F]{5}){9}$/.test(key)) {
    const form = `${PREFIX} and nine groups of five characters, as printed by "essaim backup enable"`
    throw invalidArgument('invalid-recovery-key', `invalid recovery key: expected ${form}`)
  }
  if (formatKey(key.slice(PREFIX.length, -CHECK_DIGITS).replaceAll('-', '')) !== key)
    throw invalidArgument('invalid-recovery-key', 'invalid recovery key: it contains a typing error')
  return key
}

/**
 * Derives restic's password for one repository. The password reveals neither the recovery key nor other passwords.
 *
 * The derivation must never change, because users can also compute it with openssl (docs/guides/backups.md).
 */
export function derivePassword(recoveryKey: string, repository: string): string {
  return createHmac('sha256', recoveryKey).update(repository).digest('hex')
}

/** Derives the key that encrypts the `essaim swarm snapshot` file inside a backup of the cluster's state. */
export function deriveSnapshotKey(recoveryKey: string): string {
  const key = Buffer.from(derivePassword(recoveryKey, 'swarm snapshot'), 'hex')
  return `SWMBAK-1-${key.toString('base64').replaceAll('=', '')}`
}
