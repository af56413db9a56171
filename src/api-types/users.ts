/** JSON of the routes for users, which Docker does not have. */

/** Each role may do all that the roles before it may. */
export const ROLES = ['viewer', 'deployer', 'admin'] as const
export type UserRole = (typeof ROLES)[number]
