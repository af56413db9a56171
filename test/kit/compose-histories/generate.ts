/** Generates Compose projects, and what their users and machines do to them. The seed determines everything. */
import { UNTRACKED_CHOICES, type UntrackedChoice } from '../../../src/shared/api-types/seeds.ts'
import { seededRandom, type Random } from '../../../src/shared/base/random.ts'
import type { Correction } from './corrections.ts'
import type { Mishap } from './mishaps.ts'

/** The kinds of storage that a server can have, each with its path in the container. */
export const STORAGE_PATHS = {
  'named volume': '/srv/named',
  'shared volume': '/srv/shared',
  'anonymous volume': '/srv/anonymous',
  'volume of the image': '/srv/image',
  'scratch volume': '/tmp',
  'missing directory': '/srv/missing',
  'nested directory': '/srv/nested',
  'untracked directory': '/srv/untracked',
  'tracked directory': '/srv/tracked',
  'read-only directory': '/srv/read-only',
  'home directory': '/srv/home',
  'host directory': '/srv/host',
} as const
export type Storage = keyof typeof STORAGE_PATHS

/** These have files that git tracks. */
export const TRACKED_STORAGE: readonly Storage[] = ['tracked directory', 'read-only directory']

/** These have the file `UNTRACKED_FILE`, which git ignores. */
export const UNTRACKED_STORAGE: readonly Storage[] = ['tracked directory', 'untracked directory']
export const UNTRACKED_FILE = 'from-laptop'

/** A directory of the image, which every server can write to. */
export const LAYER_PATH = '/srv/layer'

export interface Server {
  readonly name: string
  readonly isBuilt: boolean
  /** Who makes it run as user 1000. */
  readonly user: 'root' | 'image' | 'file'
  readonly storage: readonly Storage[]
  readonly variable: 'none' | 'environment' | 'env_file'
  /** With `slow`, the server outlasts its start period and its retries before it listens. */
  readonly health: 'none' | 'localhost' | 'own name' | 'frequent' | 'slow'
  readonly restart: 'always' | 'unless-stopped' | 'on-failure' | 'no' | undefined
  readonly containerName: string | undefined
}

export const hasData = ({ storage }: Server): boolean =>
  storage.some((each) => each !== 'scratch volume' && each !== 'read-only directory')

/**
 * A service that exits with status 0. The first server waits for a `migration`. Nothing waits for the others, and
 * `import` outlasts its release. `seed` succeeds only once, and then exits with 1.
 */
export type OneShot = 'migration' | 'setup' | 'import' | 'seed'

export interface Project {
  readonly name: string
  /** The first server publishes it, and forwards requests to the others. */
  readonly port: number
  readonly servers: readonly [Server, ...Server[]]
  /** The first server waits until this one is healthy. */
  readonly dependency: string | undefined
  readonly oneShots: readonly OneShot[]
  /** The restart policy of `BROKEN_SERVICE`, while the project has it. */
  readonly brokenRestart?: Server['restart']
  /** The mistake in the first version of its file. */
  readonly correction?: Correction
  /** The user's answer when Essaim asks about untracked files. */
  readonly untracked: UntrackedChoice
}

/** The user deploys after each of these. */
export const EDITS = [
  'nothing',
  'variable',
  'code',
  'project files',
  'untracked files',
  'git rm --cached',
  'tag',
] as const
/** `repair` removes `BROKEN_SERVICE` from the file. */
export type Edit = (typeof EDITS)[number] | 'repair'

/** The user stops or restarts the whole project or the container of its first server, and then brings it back. */
export type StopStep =
  | { readonly kind: 'stop'; readonly target: 'project'; readonly end: 'start' | 'deployment' }
  | { readonly kind: 'stop' | 'kill'; readonly target: 'container'; readonly end: 'start' }
  | { readonly kind: 'restart'; readonly target: 'project' | 'container' }

const STOP_STEPS: readonly StopStep[] = [
  { kind: 'stop', target: 'project', end: 'start' },
  { kind: 'stop', target: 'project', end: 'deployment' },
  { kind: 'stop', target: 'container', end: 'start' },
  { kind: 'kill', target: 'container', end: 'start' },
  { kind: 'restart', target: 'project' },
  { kind: 'restart', target: 'container' },
]

/** The project's worker exits with 0, as one does that has a limit of jobs. The user brings it back with `end`. */
export interface WorkerExit {
  readonly kind: 'worker exit'
  readonly end: 'deployment' | 'start' | 'restart'
}

export const WORKER = 'worker'

export type ProjectStep =
  | ({ readonly kind: 'first deployment' } & Mishap)
  /** Compose knows only `down`. Essaim also has `stack rm`, which is the `removal`. */
  | ({ readonly kind: 'redeployment'; readonly after: 'down' | 'removal' } & Mishap)
  /** With `isFromFreshClone`, a colleague deploys the edit, who has none of the untracked files. */
  | ({ readonly kind: 'edit'; readonly what: Edit; readonly isFromFreshClone: boolean } & Mishap)
  | StopStep
  | WorkerExit
  | { readonly kind: 'crash' | 'clean exit' | 'failed checks'; readonly server: string }
  /** The project is restarted while `server`, on which the first one depends, fails all its checks. */
  | { readonly kind: 'unhealthy dependency'; readonly target: 'project'; readonly server: string }
/** The first drain of a round adds a node. Nothing happens to Compose in a drain. */
export type MachineStep = { readonly kind: 'reboot' } | { readonly kind: 'drain' }
export type Step = ProjectStep | MachineStep

/** A project with its steps is one history. The histories of a round share machines, and so the machines' steps. */
export interface Round {
  readonly projects: readonly Project[]
  /** A list has one step for each project, or undefined for a project to which nothing happens. */
  readonly steps: readonly (MachineStep | readonly (ProjectStep | undefined)[])[]
}

const PROJECT_STEPS = 3
const MACHINE_STEPS = [['reboot'], ['drain'], ['drain', 'reboot']] as const

const pick = <T>(random: Random, choices: readonly T[]): T => choices[random.below(choices.length)]!
const oneIn = (random: Random, count: number): boolean => random.below(count) === 0

export function generateRound(seed: number, histories: number): Round {
  const random = seededRandom(seed)
  const projects = Array.from({ length: histories }, (_, index) => generateProject(random, index))
  const steps: Round['steps'][number][] = Array.from({ length: PROJECT_STEPS }, () =>
    projects.map((project) => generateStep(random, project)),
  )
  for (const kind of pick(random, MACHINE_STEPS)) steps.splice(random.below(steps.length + 1), 0, { kind })
  const stops = projects.map(() => pick(random, STOP_STEPS))
  steps.splice(random.below(steps.length + 1), 0, stops)
  const withWorkers = projects.map((project, index) => (index % 2 === 0 ? withWorker(random, project) : project))
  const exits = withWorkers.map((project) => generateWorkerExit(random, project))
  steps.splice(random.below(steps.length + 1), 0, exits)
  steps.splice(random.below(steps.length + 1), 0, projects.map(toUnhealthyDependency))
  return { projects: withWorkers, steps: [projects.map(() => ({ kind: 'first deployment' })), ...steps] }
}

/** A worker listens on a port, as one with metrics does, but its file does not say that it is a server. */
function withWorker(random: Random, project: Project): Project {
  const restart = pick(random, [undefined, undefined, 'on-failure', 'no'] as const)
  const worker = { ...generateServer(random, project.name, WORKER), isBuilt: false, health: 'none', restart } as const
  return { ...project, servers: [...project.servers, worker] }
}

function generateWorkerExit(random: Random, { servers }: Project): ProjectStep {
  if (!servers.some(({ name }) => name === WORKER)) return { kind: 'edit', what: 'nothing', isFromFreshClone: false }
  return { kind: 'worker exit', end: pick(random, ['deployment', 'start', 'restart']) }
}

const toUnhealthyDependency = ({ dependency }: Project): ProjectStep | undefined =>
  dependency === undefined ? undefined : { kind: 'unhealthy dependency', target: 'project', server: dependency }

/** No edit replaces it, because Compose 2.26 would then restart its dependents, unlike later versions. */
const DEPENDENCY: Server = {
  name: 'db',
  isBuilt: false,
  user: 'root',
  storage: ['named volume'],
  variable: 'none',
  health: 'frequent',
  restart: 'always',
  containerName: undefined,
}

function generateProject(random: Random, index: number): Project {
  const name = `shop${index}`
  const others = ['api', 'store'].filter(() => oneIn(random, 5))
  const dependencies = index % 4 === 0 ? [DEPENDENCY] : []
  return {
    name,
    port: 8000 + index,
    servers: [
      generateServer(random, name, 'web'),
      ...others.map((each) => generateServer(random, name, each)),
      ...dependencies,
    ],
    dependency: dependencies[0]?.name,
    oneShots: (['migration', 'setup', 'import'] as const).filter(() => oneIn(random, 8)),
    untracked: UNTRACKED_CHOICES[index % UNTRACKED_CHOICES.length]!,
  }
}

function generateServer(random: Random, project: string, name: string): Server {
  // Most edits are about these, so they come up twice as often.
  const all = [...(Object.keys(STORAGE_PATHS) as Storage[]), ...UNTRACKED_STORAGE]
  const storage = [...new Set(Array.from({ length: random.below(5) }, () => pick(random, all)))]
  return {
    name,
    isBuilt: oneIn(random, 5),
    user: pick(random, ['root', 'root', 'image', 'file']),
    storage,
    variable: pick(random, ['none', 'environment', 'environment', 'env_file']),
    health: oneIn(random, 12) ? 'slow' : pick(random, ['none', 'none', 'localhost', 'own name', 'frequent']),
    restart: pick(random, ['always', 'unless-stopped', 'on-failure', 'no', undefined, undefined]),
    containerName: oneIn(random, 4) ? `${project}-the-${name}` : undefined,
  }
}

/** Leaves out edits that cannot affect the project. */
function generateStep(random: Random, { servers }: Project): ProjectStep {
  const storage = servers.flatMap((server) => server.storage)
  const isRelevant = (what: Edit): boolean => {
    if (what === 'code') return servers.some(({ isBuilt }) => isBuilt)
    if (what === 'untracked files') return storage.some((each) => UNTRACKED_STORAGE.includes(each))
    if (what === 'git rm --cached') return storage.includes('tracked directory')
    return what !== 'project files' || storage.some((each) => TRACKED_STORAGE.includes(each))
  }
  const crash = { kind: 'crash', server: pick(random, servers).name } as const
  const isByColleague = oneIn(random, 2)
  const edits = EDITS.filter(isRelevant).map(
    (what) => ({ kind: 'edit', what, isFromFreshClone: isByColleague && what !== 'untracked files' }) as const,
  )
  return pick<ProjectStep>(random, [
    ...edits,
    crash,
    ...listTroubles(servers),
    { kind: 'redeployment', after: 'removal' },
  ])
}

/** Frequent checks in all servers would take most of the test's CPU time. */
export const isCheckedOften = ({ health }: Server): boolean => health === 'frequent' || health === 'slow'

/** Returns what can happen to the servers, besides a crash. */
function listTroubles(servers: readonly Server[]): readonly ProjectStep[] {
  const restarted = servers.filter(({ restart }) => restart !== 'no' && restart !== 'on-failure')
  const exits = restarted.map(({ name }) => ({ kind: 'clean exit', server: name }) as const)
  const failedChecks = servers
    .filter(isCheckedOften)
    .map(({ name }) => ({ kind: 'failed checks', server: name }) as const)
  // Few servers are checked often enough, so theirs come up twice as often.
  return [...exits, ...failedChecks, ...failedChecks]
}
