/** Stacks that follow a repository: the definitions that clients may import. The schemas are in `routes/`. */

export type * from './routes/git.ts'

/** A stack ignores further branches, so that its record stays small. */
export const MAX_BRANCHES = 200

/** The user of releases from git. */
export const GIT_USER = 'git'

/** Added to a stack's name, this names the variables of its previews. No stack can have such a name. */
export const PREVIEW_VARIABLES = '.previews'

/** The variable with a preview's own host. */
export const PREVIEW_HOST = 'PREVIEW_HOST'

export const stackOfVariables = (id: string): string =>
  id.endsWith(PREVIEW_VARIABLES) ? id.slice(0, -PREVIEW_VARIABLES.length) : id

export const shortCommit = (commit: string): string => commit.slice(0, 8)
