/** Users and the audit log: the definitions that clients may import. The schemas are in `routes/`. */
import { GRANT_NAMES } from './allowed-values.ts'

export { ROLES, type UserRole, GRANTS, type GrantName, GRANT_NAMES } from './allowed-values.ts'
export type * from './routes/users.ts'

/** In the stacks of a viewer, this stands for all stacks and for objects without a stack. */
export const ALL_STACKS = '*'

/** With a stack's name after it, this is the name and the id under which `/users/{id}` has the grants of that stack. */
export const STACK_ACCOUNT = 'stack:'

export const STACK_GRANT_NAMES = GRANT_NAMES.filter((name) => name !== 'Stacks' && name !== 'ViewedStacks')

/** `Reach` holds for all tasks of a stack, regardless of who deployed them. So no user has it. */
export const USER_GRANT_NAMES = GRANT_NAMES.filter((name) => name !== 'Reach')
