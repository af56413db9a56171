/**
 * The routes for users, their keys, the dashboard's logins and the containment of stacks. `src/daemon/users` serves
 * them on the port for users.
 */
export {}
