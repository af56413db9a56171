/** Users and the audit log: the definitions that clients may import. The schemas are in `routes/`. */
import { GRANT_NAMES, type GrantName } from './allowed-values.ts'

export { ROLES, type UserRole, GRANTS, type GrantName, GRANT_NAMES } from './allowed-values.ts'
export type * from './routes/users.ts'

/** In the stacks of a viewer, this stands for all stacks and for objects without a stack. */
export const ALL_STACKS = '*'

/** With a stack's name after it, this is the name and the id under which `/users/{id}` has the grants of that stack. */
export const STACK_ACCOUNT = 'stack:'

/** A user has only stacks. All other grants belong to a stack. */
export const USER_GRANT_NAMES: readonly GrantName[] = ['Stacks', 'ViewedStacks']
export const STACK_GRANT_NAMES = GRANT_NAMES.filter((name) => !USER_GRANT_NAMES.includes(name))
