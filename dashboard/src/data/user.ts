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

export function hasRoleIn(user: UserSpecJson | undefined, role: UserRole, stack: string | undefined): boolean {
  const onlyViews = user?.Role === 'deployer' && stack !== undefined && user.Grants?.Stacks?.includes(stack) !== true
  return onlyViews ? role === 'viewer' : hasRole(user, role)
}

/** Returns true if the user has this role or a higher one, in the given stack or else in the page's stack. */
export function useMay(role: UserRole, stack?: string): boolean {
  const ofPage = useContext(PageStack)
  return hasRoleIn(useUser(), role, stack ?? ofPage)
}

/**
 * Returns the words that limit a sentence about absent objects to those that the user may see, or '' for an admin. The
 * API leaves out the others without a trace.
 */
export const useVisibleOnly = (): string => (hasRole(useUser(), 'admin') ? '' : ' that you may see')

/**
 * Returns the stack whose deployers may open a shell on this page. For a preview, that is the stack of its repository.
 */
export function useShellStack(): string | undefined {
  const stack = useContext(PageStack)
  const previews = useLive('GET /whoami', { everyMs: 60_000 }).data?.Previews ?? {}
  return Object.entries(previews).find(([preview]) => preview === stack)?.[1] ?? stack
}
