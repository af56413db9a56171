/** The errors of the control API, with swarm's texts. */
import type { Annotations } from '../../../proto/gen/objects.ts'
import { alreadyExists, failedPrecondition, invalidArgument, notFound } from '../../shared/base/errors.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import type { ReadView } from '../store/contract.ts'

export function missing(kind: string, reference: string): Error {
  return notFound(`${kind}-not-found`, `${kind} ${reference} not found`, { facts: { reference } })
}

export function ambiguous(kind: string, reference: string, matches: number): Error {
  return invalidArgument(`${kind}-ambiguous`, `${kind} ${reference} is ambiguous (${matches} matches found)`, {
    facts: { reference, matches },
  })
}

export function nameTaken(kind: string, message: string): Error {
  return alreadyExists(`${kind}-exists`, message)
}

/** @throws already-exists with the message. The hint names the owner, if that is another stack */
export function requireFreeName(
  view: ReadView,
  kind: 'service' | 'network' | 'secret' | 'config',
  requested: Annotations | undefined,
  message: string,
): void {
  const { name = '', labels } = requested ?? {}
  const [holder] = view.byName(kind, name)
  if (holder === undefined) return
  const owner = ownerOf(holder.spec?.annotations?.labels)
  const stack = ownerOf(labels)
  if (owner === '' || stack === '' || owner === stack) throw nameTaken(kind, message)
  const hint = `it belongs to the stack ${owner}; choose another name, or run "essaim ${kind} rm ${name}"`
  throw alreadyExists(`${kind}-exists`, message, { hint })
}

export function inUse(kind: string, message: string): Error {
  return failedPrecondition(`${kind}-in-use`, message)
}
