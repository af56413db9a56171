/** Makes the deployments of a generated round go wrong: first releases fail, and clients are killed. */
import { seededRandom } from '../../../src/shared/base/random.ts'
import type { ProjectStep, Round } from './generate.ts'

/** A service that exits with 1 once all servers have started. The user then removes it from the file. */
export const BROKEN_SERVICE = 'broken'

/** When a client of Essaim is killed: as soon as its release exists, or while that watches the new tasks. */
export type KillMoment = 'start' | 'watch'

export interface Mishap {
  /** The project has `BROKEN_SERVICE` in this deployment. */
  readonly fails?: true
  /** The user's first `up` is killed, and the user deploys again. */
  readonly killedAt?: KillMoment
}

const REPAIR: ProjectStep = { kind: 'edit', what: 'repair', isFromFreshClone: false }

/** The projects take turns with the mishaps of a first deployment, so that a round of three has both. */
export function withMishaps({ projects, steps }: Round, seed: number): Round {
  const random = seededRandom(seed)
  const chooseMoment = (): KillMoment => (random.below(2) === 0 ? 'start' : 'watch')
  const withMishap = (step: ProjectStep | undefined, index: number): ProjectStep | undefined => {
    if (step?.kind === 'edit') return random.below(4) === 0 ? { ...step, killedAt: chooseMoment() } : step
    if (step?.kind !== 'first deployment' || index % 3 === 0) return step
    return index % 3 === 1 ? { ...step, fails: true } : { ...step, killedAt: chooseMoment() }
  }
  const [first = [], ...later] = steps.map((row) => ('kind' in row ? row : row.map(withMishap)))
  const repairs = projects.map((_project, index) => (index % 3 === 1 ? REPAIR : undefined))
  return { projects, steps: [first, repairs, ...later] }
}
