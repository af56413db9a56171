/** Installations, upgrades and reboots: the definitions that clients may import. The schemas are in `routes/`. */
import { invalidArgument } from '../base/errors.ts'

export type * from './routes/maintenance.ts'

export const isOpen = (state: string | undefined): boolean => ![undefined, 'done', 'stopped'].includes(state)

/** The orders that the leader sends to a node. Each order may be repeated, and may arrive late. */
export const ORDERS = ['report', 'prepare', 'install', 'keep', 'seal', 'undo', 'clean', 'reboot'] as const
export type Order = (typeof ORDERS)[number]

/** Maps the architectures that nodes report to Debian's names. */
export const DEBIAN_ARCHITECTURES: Readonly<Record<string, string>> = { x86_64: 'amd64', aarch64: 'arm64' }
/** A version of a Debian package. */
export const PACKAGE_VERSION = /^\d[\w.+~:-]{0,63}$/
/** It becomes a word in apt's list. It has no login, because viewers can read it. */
export const REPOSITORY_URL = /^https?:\/\/[\w.:/~%+-]{1,500}$/
export const MAX_KEY_LENGTH = 32_000

/** @throws invalid-argument `bad-repository` */
export function checkRepository(url: string, key: string | undefined): void {
  if (!REPOSITORY_URL.test(url))
    throw invalidArgument(
      'bad-repository',
      'the URL of a repository is http(s)://HOST/PATH, without a login or a query',
    )
  if (key === undefined) return
  if (!key.startsWith('-----BEGIN PGP PUBLIC KEY BLOCK-----') || key.includes('PRIVATE') || key.length > MAX_KEY_LENGTH)
    throw invalidArgument('bad-repository', 'the key of a repository is a public OpenPGP key, such as its essaim.asc')
}
