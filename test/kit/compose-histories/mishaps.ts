/** Makes the deployments of a generated round go wrong: side services crash, seeds fail, and clients are killed. */
import { seededRandom } from '../../../src/shared/base/random.ts'
import type { Project, ProjectStep, Round } from './generate.ts'

/** A side service that exits with 1 at each start. Nothing depends on it. The user later removes it from the file. */
export const BROKEN_SERVICE = 'broken'

/** When a client of Essaim is killed: as soon as its release exists, or while that watches the new tasks. */
export type KillMoment = 'start' | 'watch'

export interface Mishap {
  /** The project has `BROKEN_SERVICE` in this deployment. */
  readonly fails?: true
  /** The user's first `up` is killed, and the user deploys again. */
  readonly killedAt?: KillMoment
}

const BROKEN_POLICIES = ['no', 'always', undefined] as const

const CHANGE = { kind: 'edit', what: 'variable', isFromFreshClone: false } as const
const DOWN_AND_UP = { kind: 'redeployment', after: 'down' } as const
const REPAIR: ProjectStep = { kind: 'edit', what: 'repair', isFromFreshClone: false }

// The projects take turns with the mishaps, so that a round of three has all of them.
const hasBrokenService = (index: number): boolean => index % 3 === 0
const hasSeed = (index: number): boolean => index % 3 === 1

export function withMishaps({ projects, steps }: Round, seed: number): Round {
  const random = seededRandom(seed)
  const chooseMoment = (): KillMoment => (random.below(2) === 0 ? 'start' : 'watch')
  const withMishap = (step: ProjectStep | undefined, index: number): ProjectStep | undefined => {
    if (step?.kind === 'edit') return random.below(4) === 0 ? { ...step, killedAt: chooseMoment() } : step
    if (step?.kind !== 'first deployment' || hasSeed(index)) return step
    return hasBrokenService(index) ? { ...step, fails: true } : { ...step, killedAt: chooseMoment() }
  }
  const withFailingService = (project: Project, index: number): Project => {
    if (hasSeed(index)) return { ...project, oneShots: [...project.oneShots, 'seed'] }
    if (!hasBrokenService(index)) return project
    return { ...project, brokenRestart: BROKEN_POLICIES[random.below(BROKEN_POLICIES.length)] }
  }
  const [first = [], ...later] = steps.map((row) => ('kind' in row ? row : row.map(withMishap)))
  const despiteFailures = [CHANGE, DOWN_AND_UP].map((step) =>
    projects.map((_project, index): ProjectStep | undefined => {
      if (hasBrokenService(index)) return { ...step, fails: true }
      return hasSeed(index) ? step : undefined
    }),
  )
  const repairs = projects.map((_project, index) => (hasBrokenService(index) ? REPAIR : undefined))
  return { projects: projects.map(withFailingService), steps: [first, ...despiteFailures, repairs, ...later] }
}
