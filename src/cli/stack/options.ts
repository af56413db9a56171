/** The options and functions that the stack commands share. */
import { UPGRADE_DATABASE } from '../../shared/releases/database-upgrades.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { OptionSpec, OptionValues } from '../command.ts'

export const COMPOSE_FILE: OptionSpec = {
  flags: '-c, --compose-file <file>',
  list: true,
  help: 'Path to a Compose file, or "-" to read from stdin',
}

/** @throws invalid-argument `stack-name` */
export function checkName(stack: string): void {
  if (stack.trim() === '' || /[:/\s]/.test(stack)) throw invalidArgument('stack-name', `invalid stack name: "${stack}"`)
}

/** Returns the parameters for a stack's routes. @throws invalid-argument `stack-name` */
export function stackParams(stack: string): { readonly name: string } {
  checkName(stack)
  return { name: stack }
}

export const CONFIRM: OptionSpec = {
  flags: '--confirm <token>',
  list: true,
  help: 'Accept the risks for which a refusal has printed this token (Essaim only)',
}

export const UPGRADE: OptionSpec = {
  flags: '--upgrade-database',
  help: "Take PostgreSQL's data to the major version of its new image; the database is down meanwhile (Essaim only)",
}

/** Returns the request's `Confirmed`, from `CONFIRM` and `UPGRADE`. */
export function readConsents(options: OptionValues): readonly string[] {
  const tokens = (options['confirm'] as string[] | undefined) ?? []
  return options['upgradeDatabase'] === true ? [...tokens, UPGRADE_DATABASE] : tokens
}

export const WAIT_OPTIONS: readonly OptionSpec[] = [
  { flags: '-d, --detach [bool]', bool: true, help: 'Exit immediately instead of waiting for the release to end' },
  { flags: '-q, --quiet', help: 'Suppress progress output' },
]
