import type { ReadView } from '../store/index.ts'

/** From this feature level on, nodes and the operations of volumes record the user who has changed or started them. */
const ACTING_USERS_LEVEL = 14

/** Returns the name to store for the history. Undefined without a user, or while a manager would drop it. */
export const toActingUser = (view: ReadView, name: string | undefined): string | undefined =>
  name && (view.cluster()?.featureLevel ?? 0) >= ACTING_USERS_LEVEL ? name : undefined
