/** Effects on which project, commit or earlier release a stack runs. */
import { shortCommit } from '../../api-types/git.ts'
import { defineEffect } from '../definition.ts'

interface ChangedService {
  readonly name: string
  readonly fields: readonly string[]
}

export const VERSION_EFFECTS = {
  'other-project': defineEffect<{
    stack: string
    directory: string
    runningDirectory: string
    services: readonly string[]
  }>({
    risk: 'wrong-version',
    when: 'another project replaces the stack',
    consentCovers: ({ directory, services }) => [directory, ...services.toSorted()],
    describe: ({ stack, runningDirectory }) =>
      `${stack} was deployed from the directory ${runningDirectory}, and this one seems to be another project, ` +
      'which would replace it',
  }),

  'missing-commit': defineEffect<{ stack: string; commit: string; subject: string | undefined; author: string }>({
    risk: 'wrong-version',
    when: 'your checkout lacks the running commit',
    describe: ({ stack, commit, subject, author }) => {
      const details = subject === undefined ? '' : ` ("${subject}" by ${author})`
      return (
        `${stack} runs the commit ${shortCommit(commit)}${details}, which this checkout lacks. ` +
        'Its changes would be lost, so pull or merge it first'
      )
    },
  }),

  'first-deployment': defineEffect<{ stack: string; services: ChangedService[] }>({
    risk: 'wrong-version',
    when: 'the first release after `docker stack deploy` or `essaim migrate` changes a service',
    describe: ({ stack, services }) => {
      const differences = services.map(({ name, fields }) => `${name} (${fields.join(', ')})`)
      return (
        `${stack} has not been deployed with essaim before, which reads a file as Docker Compose does. ` +
        `This would change ${differences.join(', ')}`
      )
    },
  }),

  'old-service': defineEffect<{ service: string; successor: string }>({
    risk: 'wrong-version',
    when: 'a renamed service keeps the same route as its successor (add `--prune` instead)',
    id: ({ service }) => `old-service:${service}`,
    describe: ({ service, successor }) =>
      `${service} is not in the file, but would keep its route, and get visitors of ${successor}; --prune removes it`,
  }),

  'incomplete-release': defineEffect<{ release: number; hasFailed: boolean }>({
    risk: 'wrong-version',
    when: 'you roll back to a release that has not completed',
    describe: ({ release, hasFailed }) =>
      `release ${release} ${hasFailed ? 'has failed' : 'has not completed'}. ` +
      'A rollback to it does not undo it, but deploys it again, and runs none of its migrations',
  }),

  'further-back': defineEffect<{
    stack: string
    newest: number
    running: number
    target: number
    hasRolledBack: boolean
  }>({
    risk: 'wrong-version',
    when: 'a rollback goes back by more than the last release, for example because that has already rolled back',
    consentCovers: ({ target }) => [target],
    describe: ({ stack, newest, running, target, hasRolledBack }) => {
      const state = hasRolledBack
        ? `has not completed, and ${stack} already runs release ${running} again`
        : 'has changed only secrets, which only --old-variables takes back'
      return `release ${newest} ${state}. This rollback goes further back, to release ${target}`
    },
  }),

  'undone-job': defineEffect<{ job: string }>({
    risk: 'wrong-version',
    when: 'new variables run a job again whose release was undone',
    id: ({ job }) => `undone-job:${job}`,
    describe: ({ job }) =>
      `a rollback or a restore has undone the release of the job ${job}, which would run again with the same image`,
  }),

  'skipped-undone-job': defineEffect<{ job: string }>({
    risk: 'not-applied',
    describe: ({ job }) =>
      `a rollback or a restore has undone the release of the job ${job}, so it does not run, ` +
      'and keeps its values until the next deployment',
  }),

  'repeated-job': defineEffect<{ job: string; undoneRun: string }>({
    risk: 'side-effect',
    describe: ({ job, undoneRun }) =>
      `${job} runs with the code of this release, because a restore has undone the run of ${undoneRun}`,
  }),

  'split-tags': defineEffect<{ tags: readonly string[] }>({
    risk: 'not-applied',
    describe: ({ tags }) =>
      `services keep different versions of ${tags.join(', ')}; a pull gives all of them the newest one`,
  }),

  'failed-lookup': defineEffect<{ service: string; problem: string }>({
    risk: 'not-applied',
    describe: ({ service, problem }) => `${service} keeps its version, which may be outdated: ${problem}`,
  }),
}
