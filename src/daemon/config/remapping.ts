/** Finds the ids for `--userns-remap`. For `default`, creates the account as dockerd does. */
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { failedPrecondition, messageOf } from '../../base/errors.ts'
import { accountOf, DEFAULT_ACCOUNT, freeRange, Remapping, subordinateIds } from '../../runtime/userns/index.ts'
import type { Configuration } from './configuration.ts'

/**
 * Returns undefined if remapping is disabled. @throws invalid-argument `configuration`; failed-precondition
 * `no-remap-account`
 */
export function remappingOf({ usernsRemap, dataRoot }: Configuration): Remapping | undefined {
  if (usernsRemap === '') return undefined
  const account = accountOf(usernsRemap, textOf('/etc/passwd'))
  if (account === DEFAULT_ACCOUNT) ensureDefaultAccount()
  const texts = { passwd: textOf('/etc/passwd'), subuid: textOf('/etc/subuid'), subgid: textOf('/etc/subgid') }
  return new Remapping({ dataRoot, ...subordinateIds(account, texts) })
}

function textOf(file: string): string {
  try {
    return readFileSync(file, 'utf8')
  } catch {
    return ''
  }
}

function ensureDefaultAccount(): void {
  const isIn = (file: string): boolean =>
    textOf(file)
      .split('\n')
      .some((line) => line.startsWith(`${DEFAULT_ACCOUNT}:`))
  try {
    if (!isIn('/etc/passwd'))
      execFileSync(
        'useradd',
        ['--system', '--user-group', '--no-create-home', '--shell', '/usr/sbin/nologin', DEFAULT_ACCOUNT],
        { stdio: 'pipe' },
      )
    if (isIn('/etc/subuid') && isIn('/etc/subgid')) return
    const { first, count } = freeRange(textOf('/etc/subuid'), textOf('/etc/subgid'))
    const range = `${first}-${first + count - 1}`
    execFileSync('usermod', ['--add-subuids', range, '--add-subgids', range, DEFAULT_ACCOUNT], { stdio: 'pipe' })
  } catch (cause) {
    throw failedPrecondition(
      'no-remap-account',
      `--userns-remap=default: cannot create the account ${DEFAULT_ACCOUNT}: ${messageOf(cause)}`,
      { cause },
    )
  }
}
