/** The words with which the `essaim` command and the dashboard describe a release. */
import type { NewestRelease, Release, ReleaseChange, ReleaseStep } from './releases.ts'

const STEPS: Readonly<Record<ReleaseStep['Kind'], (name: string) => string>> = {
  build: (name) => `Build ${name}`,
  distribute: () => 'Bring the images to the nodes',
  copy: (name) => `Copy the data of ${name || 'the volumes'}`,
  job: (name) => `Run ${name}`,
  command: () => 'Prepare the command',
  update: (name) => `Deploy ${name}`,
  remove: (name) => `Remove ${name || 'what is not in the file'}`,
  watch: () => 'Watch the new tasks',
  point: () => 'Make the restore points',
  stage: () => 'Prepare the earlier data',
  stop: (name) => `Stop ${name}`,
  exchange: () => 'Exchange the data',
  start: (name) => `Start ${name}`,
  revert: (name) => `Roll back ${name || 'the services'}`,
}

const isJob = (name: string, steps: readonly ReleaseStep[]): boolean =>
  steps.some(({ Kind, Name }) => (Kind === 'job' || Kind === 'command') && Name === name)

/** A job only gets its earlier settings back. "Roll back" would promise that a migration is undone. */
export function describeStep({ Kind, Name }: ReleaseStep, all: readonly ReleaseStep[]): string {
  // In a rollback with data, the service starts only after the exchange.
  const startsLater = Kind === 'update' && all.some((step) => step.Kind === 'start' && step.Name === Name)
  return startsLater || (Kind === 'revert' && isJob(Name, all)) ? `Reset the settings of ${Name}` : STEPS[Kind](Name)
}

/** Returns false for a failed release that leaves all services as they are. */
export const isRollingBack = ({ Steps }: Release): boolean => Steps.some(({ Kind }) => Kind === 'revert')

/** Returns the names of the services that a failed release has taken back. */
export const listReverted = ({ Steps }: Release): readonly string[] =>
  Steps.filter(({ Kind, Name, State }) => Kind === 'revert' && State === 'done' && Name && !isJob(Name, Steps)).map(
    ({ Name }) => Name,
  )

/** Describes a release for which `isUnfinished` is true. */
export const describeUnfinishedStack = ({ Number, State }: NewestRelease): string =>
  `Release ${Number} ${State === 'running' ? 'is in progress' : State === 'failed' ? 'has failed' : 'is ending'}`

/** The local socket has no user, and the audit log calls it `local`. Who has changed single services may be unknown. */
export const formatUser = ({ User, Origin }: Release): string => User || (Origin === 'services' ? '' : 'local')

/** Returns `Fix the cart (Ann)`, or '' if the release does not know its commit's subject. */
export const formatSubject = ({
  CommitSubject = '',
  CommitAuthor,
}: Pick<Release, 'CommitSubject' | 'CommitAuthor'>): string =>
  CommitAuthor ? `${CommitSubject} (${CommitAuthor})` : CommitSubject

/** Returns false for a job or a setup that only runs again. */
export const isEdit = ({ Action, Fields }: ReleaseChange): boolean => Action !== 'run' || Fields?.length !== 0

/** More names would not fit into a row of a table. */
const NAMED_CHANGES = 4

/** Names what a release changes, without the stack's prefix: `web, worker, -cache`. */
export function summarizeChanges({ Stack, Changes, RollbackTo, Origin, Selected }: Release): string {
  const ofServices = Changes.filter(({ Kind }) => Kind === 'service' || Kind === 'job')
  const names = (ofServices.length > 0 ? ofServices : Changes).map(({ Action, Name }) => {
    const sign = Action === 'create' ? '+' : Action === 'remove' ? '-' : ''
    return sign + (Name.startsWith(`${Stack}_`) ? Name.slice(Stack.length + 1) : Name)
  })
  const shown = names.length > NAMED_CHANGES + 1 ? names.slice(0, NAMED_CHANGES) : names
  const list = shown.join(', ') + (shown === names ? '' : ` and ${names.length - NAMED_CHANGES} more`)
  if (Origin === 'variables' || Origin === 'build' || Origin === 'run') return `${Origin}: ${list}`
  if (Selected !== undefined) return `partial: ${list}`
  return RollbackTo === undefined
    ? list
    : `back to ${RollbackTo}${restoresData({ Changes }) ? ' with data' : ''}: ${list}`
}

export const restoresData = ({ Changes }: Pick<Release, 'Changes'>): boolean =>
  Changes.some(({ Kind, Action }) => Kind === 'volume' && Action === 'update')
