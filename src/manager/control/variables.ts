/**
 * The variables of stacks. Like secrets, they exist only in the managers' encrypted logs. They outlive their stack, as
 * its volumes do, because one may be the password for the data in a volume.
 */
import { isDeepStrictEqual } from 'node:util'
import type { Empty, StackVariablesRequest } from '../../../proto/gen/control.ts'
import { StackVariables } from '../../../proto/gen/objects.ts'
import { invalidArgument, notFound } from '../../shared/base/errors.ts'
import { findPreviewSource } from '../facts/previews.ts'
import type { WriteView } from '../store/index.ts'
import type { ControlParts } from './parts.ts'

const STACK_NAME = /^[a-zA-Z\d][\w.-]{0,62}$/
/** A name such as an env file can have, perhaps after that file's path. `__proto__` would get lost in a map. */
const VARIABLE_KEY = /^([^\p{C}=]{1,255}:)?(?!__proto__$)[A-Za-z_][\w.-]{0,254}$/u
/** For all names and values of a stack. More is refused. */
const MAX_BYTES = 256 * 1024
/** Each plan looks for their values in each service. */
const MAX_VARIABLES = 1_000

export function variableHandlers({ store }: ControlParts) {
  return {
    async getStackVariables({ stack }: StackVariablesRequest): Promise<StackVariables> {
      return store.view((view) => view.get('stackVariables', stack)) ?? StackVariables.create({ id: stack })
    },

    /** Makes all changes or none. @throws not-found `no-such-variable` */
    async updateStackVariables(request: StackVariablesRequest): Promise<Empty> {
      await store.update((view) => writeVariables(view, request))
      return {}
    },
  }
}

/**
 * @throws invalid-argument `stack-name`, `bad-variable`; not-found `no-such-variable`
 */
export function writeVariables(view: WriteView, request: StackVariablesRequest): void {
  validate(request)
  const source = findPreviewSource(view, request.stack)
  if (source !== undefined)
    throw invalidArgument('stack-name', `${request.stack} is a preview; use "stack env set --previews ${source.id}"`)
  const current = view.get('stackVariables', request.stack)
  const changed = apply(current ?? StackVariables.create({ id: request.stack }), request)
  const next = { ...changed, changedByDeployers: [] }
  // A new version would invalidate the token of a script that sets the same values again.
  if (isDeepStrictEqual(next, current)) return
  if (StackVariables.encode(next).finish().length > MAX_BYTES)
    throw invalidArgument('bad-variable', 'the variables of a stack may have 256 KiB in all; put files into secrets')
  if (Object.keys(next.values).length > Math.max(MAX_VARIABLES, Object.keys(current?.values ?? {}).length))
    throw invalidArgument('bad-variable', `a stack may have ${MAX_VARIABLES} variables`)
  if (Object.keys(next.values).length > 0) view[current ? 'update' : 'create']('stackVariables', next)
  else if (current) view.remove('stackVariables', current.id)
}

/** Errors do not show a bad name, which may be a misplaced value. */
function validate({ stack, set, remove }: StackVariablesRequest): void {
  if (!STACK_NAME.test(stack))
    throw invalidArgument('stack-name', 'the name of a stack has up to 63 letters, digits, "_", "." and "-"')
  if (![...Object.keys(set), ...remove].every((name) => VARIABLE_KEY.test(name)))
    throw invalidArgument(
      'bad-variable',
      'the name of a variable has letters, digits, "_", "." and "-", and starts with a letter or "_"',
    )
  const [name] = Object.entries(set).find(([, value]) => value.includes('\0')) ?? []
  if (name !== undefined) throw invalidArgument('bad-variable', `the value of ${name} has a NUL character`)
}

function apply(current: StackVariables, { stack, set, remove }: StackVariablesRequest): StackVariables {
  const values = new Map(Object.entries(current.values))
  const missing = remove.find((name) => !values.has(name))
  if (missing !== undefined) throw notFound('no-such-variable', `stack ${stack} has no variable ${missing}`)
  for (const name of remove) values.delete(name)
  return { ...current, values: { ...Object.fromEntries(values), ...set } }
}
