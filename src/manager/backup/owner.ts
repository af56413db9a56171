/** Decides which stack owns the copy of a volume. Pure. */
import type { Volume } from '../../../proto/gen/objects.ts'
import { findPrefix, grantsOf } from '../../shared/access/index.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { OWNER_LABEL, ownerOf, STACK_LABEL } from '../../shared/base/stack-labels.ts'
import type { ReadView } from '../store/index.ts'

/**
 * Returns the labels of a copy with this name. Without `stack`, the name decides: `staging_db` is a volume of the stack
 * `staging`, if that stack is known or the original is `shop_db`. With any other name, the owner stays.
 *
 * @throws invalid-argument `bad-restore` if the name lacks the stack's prefix
 */
export function toCopyLabels(
  view: ReadView,
  original: Volume,
  { name, stack }: { readonly name: string; readonly stack: string },
): Volume['labels'] {
  if (stack !== '' && !name.startsWith(`${stack}_`))
    throw invalidArgument('bad-restore', `a volume of the stack ${stack} needs a name that begins with "${stack}_"`)
  const owner = stack || findStack(view, original, name)
  if (owner === undefined) return original.labels
  // The node compares both labels with a mount's labels.
  return { ...original.labels, [STACK_LABEL]: owner, ...(OWNER_LABEL in original.labels && { [OWNER_LABEL]: owner }) }
}

function findStack(view: ReadView, original: Volume, name: string): string | undefined {
  const known = [
    ...[...view.list('service')].map(({ spec }) => ownerOf(spec?.annotations?.labels)),
    ...[...view.list('user')].flatMap((user) => grantsOf(user, 'Stacks')),
  ]
  const former = findPrefix([ownerOf(original.labels)], original.name)
  const ending = original.name.slice(former?.length)
  const isAlike = former !== undefined && name.endsWith(ending)
  return findPrefix([...known, ...(isAlike ? [name.slice(0, -ending.length)] : [])], name)
}
