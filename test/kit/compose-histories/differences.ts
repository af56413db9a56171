/** Compares what a user sees on the two sides, and tells the intended differences from the others. */
import { listPaths } from './checkout.ts'
import type { View } from './deployment.ts'
import {
  hasData,
  LAYER_PATH,
  STORAGE_PATHS,
  TRACKED_STORAGE,
  UNTRACKED_FILE,
  UNTRACKED_STORAGE,
  type Project,
  type Server,
  type Step,
  type Storage,
} from './generate.ts'

export interface Difference {
  readonly service: string
  /** A key of `Facts`. */
  readonly fact: string
  /** Undefined for a missing file. */
  readonly compose: string | undefined
  readonly essaim: string | undefined
}

/** These facts describe a step. The others describe a state, so their differences last. */
const FACTS_OF_STEPS = ['restarted', 'new hostname', 'runs', 'questions']

export function compareViews(compose: View, essaim: View): readonly Difference[] {
  return Object.keys(compose).flatMap((service) =>
    Object.keys({ ...compose[service], ...essaim[service] })
      .map((fact) => ({ service, fact, compose: compose[service]?.[fact], essaim: essaim[service]?.[fact] }))
      .filter((each) => each.compose !== each.essaim),
  )
}

/** Leaves out the differences that have lasted since the previous step. */
export function keepNew(now: readonly Difference[], before: readonly Difference[]): readonly Difference[] {
  const lasting = before.filter(({ fact }) => !FACTS_OF_STEPS.includes(fact)).map((each) => JSON.stringify(each))
  return now.filter((each) => !lasting.includes(JSON.stringify(each)))
}

export interface Situation extends Difference, Pick<Project, 'untracked'> {
  readonly step: Step
  /** Undefined if the difference is not about a server. */
  readonly server: Server | undefined
  /** Whether the server was restarted in this step, on each side. */
  readonly restarted: { readonly compose: boolean; readonly essaim: boolean }
  /** Whether Essaim has replaced the task of any server in this step. */
  readonly hasReplacedTasks: boolean
}

const SCRATCH_PATH = STORAGE_PATHS['scratch volume']

const isEdit = ({ step }: Situation, what: string): boolean => step.kind === 'edit' && step.what === what
const isFileIn = ({ fact }: Situation, paths: readonly string[]): boolean =>
  paths.some((path) => fact.startsWith(`${path}/`))
const isStoredIn = (situation: Situation, ...kinds: readonly Storage[]): boolean =>
  isFileIn(situation, kinds.flatMap(listPaths))
const hasStorage = ({ server }: Situation, ...kinds: readonly Storage[]): boolean =>
  server?.storage.some((each) => kinds.includes(each)) === true
const isOnlyInEssaim = ({ compose }: Situation): boolean => compose === undefined
const isLostFrom = (situation: Situation, ...paths: readonly string[]): boolean =>
  situation.essaim === undefined && isFileIn(situation, paths)

/** Returns true if Essaim has replaced a task, and so lost files outside volumes, while Compose has done nothing. */
const isReplacement = (situation: Situation): boolean =>
  situation.restarted.essaim &&
  !situation.restarted.compose &&
  (['restarted', 'new hostname'].includes(situation.fact) || isLostFrom(situation, LAYER_PATH, SCRATCH_PATH))

const isUntrackedFile = ({ fact }: Situation): boolean => fact.endsWith(`/${UNTRACKED_FILE}`)

function sendsOtherFiles(situation: Situation): boolean {
  if (isEdit(situation, 'project files')) return hasStorage(situation, ...TRACKED_STORAGE)
  if (isEdit(situation, 'git rm --cached')) return hasStorage(situation, 'tracked directory')
  const isShipped = isEdit(situation, 'untracked files') && situation.untracked === 'ship'
  return isShipped && hasStorage(situation, ...UNTRACKED_STORAGE)
}

/** The rows of "Intended differences" in docs/reference/compose.md, by their first cell. */
export const INTENDED: Readonly<Record<string, (situation: Situation) => boolean>> = {
  'A tag has moved': ({ fact, essaim = '' }) => fact === 'questions' && essaim.includes('has a newer version'),
  'The tag of a base image has moved': (situation) =>
    isEdit(situation, 'tag') &&
    situation.server?.isBuilt === true &&
    !situation.restarted.essaim &&
    (['image', 'restarted', 'new hostname'].includes(situation.fact) ||
      (isOnlyInEssaim(situation) && isFileIn(situation, [LAYER_PATH]))),
  'A mounted file of the project has changed': (situation) => sendsOtherFiles(situation) && isReplacement(situation),
  'A node is drained': (situation) => situation.step.kind === 'drain' && isReplacement(situation),
  'A replica with data is replaced': ({ fact, server, essaim }) =>
    fact === 'new hostname' && essaim === 'false' && server !== undefined && hasData(server),
  'A service without data is looked up': ({ fact, server, essaim }) =>
    fact === 'name is its address' && essaim === 'false' && server !== undefined && !hasData(server),
  'A service has changed': (situation) =>
    situation.step.kind === 'edit' && situation.restarted.compose && isLostFrom(situation, SCRATCH_PATH),
  'The project is removed': (situation) =>
    situation.step.kind === 'redeployment' &&
    isOnlyInEssaim(situation) &&
    isStoredIn(situation, 'anonymous volume', 'volume of the image'),
  'A new directory is mounted for another user than root': (situation) =>
    situation.server?.user !== 'root' &&
    isOnlyInEssaim(situation) &&
    isStoredIn(situation, 'missing directory', 'nested directory', 'home directory', 'host directory'),
  'A stopped project is deployed': ({ fact, step, essaim = '' }) =>
    fact === 'questions' && ['stop', 'redeployment'].includes(step.kind) && essaim.includes('would start'),
  'A migration has already run': ({ service, fact, step, compose, essaim, hasReplacedTasks }) =>
    service === 'migration' &&
    fact === 'runs' &&
    compose === '1' &&
    essaim === '0' &&
    step.kind !== 'redeployment' &&
    !(step.kind === 'edit' && hasReplacedTasks),
  'A mounted directory has files that git does not track': (situation) => {
    const { fact, step, essaim, untracked } = situation
    if (fact === 'questions') return step.kind === 'first deployment' && essaim === '--untracked'
    return untracked === 'skip' && isUntrackedFile(situation) && essaim === undefined
  },
  'An untracked file has changed': (situation) => {
    const { fact, essaim, untracked } = situation
    if (isEdit(situation, 'variable')) return fact === 'questions' && essaim?.includes('local-variables') === true
    if (!isEdit(situation, 'untracked files')) return false
    if (untracked === 'ship') return fact === 'questions' && essaim?.includes('--confirm local-files=') === true
    return isUntrackedFile(situation) && essaim === 'laptop-1'
  },
}
