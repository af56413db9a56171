/** Stacks and their releases: the definitions that clients may import. The schemas are in `routes/`. */
import type { NewestRelease, Release } from './routes/releases.ts'

export type * from './routes/releases.ts'

/**
 * Files that keep an empty directory in git, or that a Mac leaves behind. A directory with only these counts as empty.
 */
export const PLACEHOLDER_FILES: readonly string[] = ['.gitkeep', '.keep', '.gitignore', '.DS_Store']

/** With the steps of `pre_start`. The leader serves nobody else while it plans. */
export const MAX_RELEASE_SERVICES = 300

export const isInProgress = ({ State }: Pick<Release, 'State'>): boolean => State === 'running' || State === 'reverting'

/** Returns true if the release makes its stack exist, also without services: it is building, or has failed. */
export const isUnfinished = (release: NewestRelease): boolean =>
  release.Origin !== 'services' && (isInProgress(release) || release.State === 'failed')

/** Returns false for a stack that only Docker's client has deployed. Its services keep histories of their own. */
export const hasOwnReleases = (releases: readonly Pick<Release, 'Origin'>[]): boolean =>
  releases.some(({ Origin }) => Origin !== 'services')
