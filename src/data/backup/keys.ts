/** The recovery key, and the passwords that are derived from it. */
import { createHash, createHmac } from 'node:crypto'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { Random } from '../../shared/base/random.ts'

const PREFIX = 'ESSAIM-1-'
/** 160 bits, in hexadecimal, so that the key can be copied from paper. */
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
 * Returns the key as it was printed. Accepts lower case and white space.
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
 * Returns restic's password for one repository. It reveals neither the recovery key nor other passwords. Users can
 * compute it with openssl (docs/guides/backups.md), so it must never change.
 */
export function derivePassword(recoveryKey: string, repository: string): string {
  return createHmac('sha256', recoveryKey).update(repository).digest('hex')
}

/** Returns the key for the file of `essaim swarm snapshot` that a backup of the cluster's state contains. */
export function deriveSnapshotKey(recoveryKey: string): string {
  const key = Buffer.from(derivePassword(recoveryKey, 'swarm snapshot'), 'hex')
  return `SWMBAK-1-${key.toString('base64').replaceAll('=', '')}`
}
