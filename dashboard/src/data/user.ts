/** The logged-in user. The page only hides forbidden actions; the cluster enforces the permissions. */
import { createContext } from 'preact'
import { useContext } from 'preact/hooks'
import { ROLES, type UserRole, type UserSpecJson } from '../../../src/shared/api-types/users.ts'
import { useLive } from './live.ts'

/** Returns undefined until the response has come. */
export const useUser = (): UserSpecJson | undefined => useLive('GET /whoami', { everyMs: 60_000 }).data?.Spec

export const hasRole = (user: UserSpecJson | undefined, role: UserRole): boolean =>
  ROLES.indexOf((user?.Role ?? 'viewer') as UserRole) >= ROLES.indexOf(role)

/** The stack that the page is about. A deployer may be only a viewer there. */
export const PageStack = createContext<string | undefined>(undefined)

/** Returns true if the user has this role or a higher one, in the given stack or else in the page's stack. */
export function useMay(role: UserRole, stack?: string): boolean {
  const user = useUser()
  const ofPage = useContext(PageStack)
  const name = stack ?? ofPage
  const onlyViews = user?.Role === 'deployer' && name !== undefined && user.Grants?.Stacks?.includes(name) !== true
  return onlyViews ? role === 'viewer' : hasRole(user, role)
}

/**
 * Returns the stack whose deployers may open a shell on this page. For a preview, that is the stack of its repository.
 */
export function useShellStack(): string | undefined {
  const stack = useContext(PageStack)
  const previews = useLive('GET /whoami', { everyMs: 60_000 }).data?.Previews ?? {}
  return Object.entries(previews).find(([preview]) => preview === stack)?.[1] ?? stack
}
