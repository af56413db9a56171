/** The error `not-granted`, with the command that an admin can run to allow the action. */
import type { StoredUser } from '../../../proto/gen/objects.ts'
import { GRANTS, type GrantName } from '../api-types/users.ts'
import { permissionDenied, type EssaimError } from '../base/errors.ts'
import { grantsOf, isGrantable, isStackAccount, type Deployer, type Grant } from './users.ts'
import { nameOf } from '../service-spec/lookups.ts'
import { quoteWord } from '../syntax/shell.ts'

type GrantPair = readonly [grant: GrantName, value: string]

/** How to resolve a refusal: a grant, options of `essaim stack grant`, or other advice. */
type Remedy = GrantPair | { readonly option: string } | { readonly advice: string }

/** The only grants that a preview inherits from its stack. None of them gives access to the stack's data. */
export const PREVIEW_GRANTS: readonly string[] = ['Registries', 'Images', 'Middlewares']

/**
 * Creates the error `not-granted`. Its message goes to the audit log, so `action` must not contain a secret. The fact
 * `options` has the options of `essaim stack grant` that would allow the action, if there are any.
 * @param action completes the sentence "user ci may not …" or "stack shop may not …"
 * @param remedy absent if nothing can allow the action
 */
export function refusal(user: StoredUser, field: string, action: string, remedy?: Remedy): EssaimError {
  const who = isStackAccount(user) ? `stack ${stackOf(user)}` : `user ${nameOf(user)}`
  const options = remedy === undefined ? undefined : findOptions(user, remedy)
  const advice = options === undefined ? advise(user, remedy) : adviseGrant(user, options)
  const message = `${who} may not ${action}${field === '' ? '' : ` (${field})`}; ${advice}`
  return permissionDenied('not-granted', message, { facts: { field, ...(options !== undefined && { options }) } })
}

/**
 * Refuses an action for which the stack lacks a grant, or adds that grant to `deployer.missing`.
 * @throws permission-denied `not-granted`
 */
export function reportMissing(
  { user, missing }: Deployer,
  field: string,
  action: string,
  [grant, value]: GrantPair,
): void {
  if (missing === undefined || !canGet(user, [grant, value])) throw refusal(user, field, action, [grant, value])
  missing.push({ grant, value, field, action })
}

/** Returns the options of `essaim stack grant`, such as `--port 8080 --domain shop.example.org`. */
export function formatOptions(grants: readonly Grant[]): string {
  return [...new Set(grants.map(({ grant, value }) => `--${GRANTS[grant].flag} ${quoteWord(value)}`))].join(' ')
}

export const adviseGrant = (user: StoredUser, options: string): string =>
  `an admin can allow it with "essaim stack grant ${parentOf(user, stackOf(user)) ?? stackOf(user)} ${options}"`

function stackOf(user: StoredUser): string {
  const [stack = 'STACK', other] = grantsOf(user, 'Stacks')
  return other === undefined ? stack : 'STACK'
}

const parentOf = ({ previews }: StoredUser, preview: string): string | undefined =>
  Object.hasOwn(previews, preview) ? previews[preview] : undefined

const isPreview = (user: StoredUser): boolean => parentOf(user, stackOf(user)) !== undefined

const canGet = (user: StoredUser, [grant, value]: GrantPair): boolean =>
  grant !== 'Stacks' && isGrantable(grant, value) && (!isPreview(user) || PREVIEW_GRANTS.includes(grant))

function findOptions(user: StoredUser, remedy: Remedy): string | undefined {
  if ('option' in remedy) return remedy.option
  if ('advice' in remedy || !canGet(user, remedy)) return undefined
  return formatOptions([{ grant: remedy[0], value: remedy[1] }])
}

function advise(user: StoredUser, remedy: Remedy | undefined): string {
  if (remedy !== undefined && 'advice' in remedy) return remedy.advice
  if (isPreview(user)) return 'no preview may'
  if (isStackAccount(user))
    return `only an admin-only stack may: move the service to another Compose file, and let an admin deploy that as the stack ${stackOf(user)}-admin`
  if (remedy === undefined || 'option' in remedy || remedy[0] !== 'Stacks') return 'only an admin may'
  if (parentOf(user, remedy[1]) !== undefined) return 'it is a preview, which follows its branch'
  return `an admin can allow it with "essaim user update ${nameOf(user)} --stack-add ${remedy[1]}"`
}
