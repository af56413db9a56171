/** Who has logged in. The page only hides what the user may not do: the cluster decides. */
import { ROLES, type UserJson, type UserRole, type UserSpecJson } from '../../../src/api-types/users.ts'
import { useLive } from './live.ts'

/** Returns undefined until the answer has come. */
export const useUser = (): UserSpecJson | undefined => useLive<UserJson>('/whoami', { everyMs: 60_000 }).data?.Spec

export const hasRole = (user: UserSpecJson | undefined, role: UserRole): boolean =>
  ROLES.indexOf((user?.Role ?? 'viewer') as UserRole) >= ROLES.indexOf(role)

/** Returns true if the user has this role or a higher one. */
export const useMay = (role: UserRole): boolean => hasRole(useUser(), role)
