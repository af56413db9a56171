/** Delegates a stack. See docs/design/access.md. */
import { UserSpec, type StoredUser } from '../../../../proto/gen/objects.ts'
import { findAccount, formatOptions, grantsOf, isDelegated } from '../../../shared/access/index.ts'
import { listServiceMisfits, listTaskMisfits, listWideGrants } from '../../../shared/access/index.ts'
import { describeMisfit, validateUserSpec, type Grant } from '../../../shared/access/index.ts'
import { failedPrecondition } from '../../../shared/base/errors.ts'
import { requireSafeDnsCommand } from '../../access/dns-command.ts'
import { putStackAccount } from '../../access/stack-accounts.ts'
import type { ReadView, WriteView } from '../../store/index.ts'
import { requireChangeable } from './containment.ts'

/**
 * Checks that a stack can get a new writer, which is a deployer or a repository. An admin-only stack is granted what it
 * already uses. It is refused if it needs a wide grant, because only an admin's own command may add one.
 * @returns the new grants as options of `essaim stack grant`, or undefined if the stack was already delegated
 * @throws failed-precondition `admin-only`, `needs-grants`, `granted-command`; conflict `release-in-progress`
 */
export function prepareDelegation(view: WriteView, stack: string): string | undefined {
  const granted = isDelegated(view, stack) ? undefined : grantUses(view, stack)
  const [misfit] = listTaskMisfits(view, findAccount(view, stack))
  if (misfit === undefined) return granted
  const tasks = `"essaim service ps ${misfit.service}"`
  throw failedPrecondition(
    'admin-only',
    `cannot delegate ${stack} until a task of ${misfit.service} has stopped or was replaced (see ${tasks}): ${describeMisfit(stack, misfit)}`,
  )
}

function grantUses(view: WriteView, stack: string): string {
  // The services of a running release need not fit the grants, and some are not stored yet.
  requireChangeable(view, stack)
  const before = findAccount(view, stack)
  // A grant could remove an obstacle, such as a volume with a device. Only an admin's own command may decide that.
  const grantable = listServiceMisfits(view, before).filter(({ obstacle }) => obstacle === undefined)
  const used = grantable.flatMap(({ missing }) => missing)
  const added = used.filter(({ grant, value }) => !grantsOf(before, grant).includes(value))
  const account = withGrants(before, added)
  const [misfit] = listServiceMisfits(view, account)
  if (misfit !== undefined)
    throw failedPrecondition(
      'admin-only',
      `cannot delegate ${stack}, because of its service ${misfit.service}: ${describeMisfit(stack, misfit)}`,
    )
  refuseWideGrants(view, stack, added)
  validateUserSpec(account.spec)
  requireSafeDnsCommand(view.cluster()?.http?.acme?.dnsProvider, added)
  if (added.length > 0) putStackAccount(view, account)
  return formatOptions(added)
}

function refuseWideGrants(view: ReadView, stack: string, added: readonly Grant[]): void {
  const wide = listWideGrants(view, findAccount(view, stack), added)
  if (wide.length === 0) return
  const options = formatOptions(wide)
  const lines = [
    `cannot delegate ${stack} without your decision. With the grants that it needs, everybody who deploys it could:`,
    ...wide.map(({ allows }) => `- ${allows}`),
    `To allow that, run "essaim stack grant ${stack} ${options}", and repeat this command`,
  ]
  throw failedPrecondition('needs-grants', lines.join('\n'), { facts: { options } })
}

function withGrants(account: StoredUser, added: readonly Grant[]): StoredUser {
  const { spec = UserSpec.create() } = account
  const lists = [...Map.groupBy(added, ({ grant }) => grant)].map(([grant, own]) => {
    const values = [...new Set([...grantsOf(account, grant), ...own.map(({ value }) => value)])]
    return [grant, { values }] as const
  })
  return { ...account, spec: { ...spec, grants: { ...spec.grants, ...Object.fromEntries(lists) } } }
}
