import { ACTING_USERS_LEVEL } from '../../shared/base/feature-level.ts'
import type { ReadView } from '../store/index.ts'

/** Returns the name to store for the history. Undefined without a user, or while a manager would drop it. */
export const toActingUser = (view: ReadView, name: string | undefined): string | undefined =>
  name && (view.cluster()?.featureLevel ?? 0) >= ACTING_USERS_LEVEL ? name : undefined
