/** `essaim compose stop`, `start`, `restart` and `kill`. */
import pLimit from 'p-limit'
import type { StackAction } from '../../shared/api-types/stops.ts'
import { conflict, hasCode, messageOf, notFound } from '../../shared/base/errors.ts'
import type { Cli, CommandSpec, OptionValues } from '../command.ts'
import { toLines } from '../output/releases.ts'
import { replaceRelease } from '../stack/replace.ts'
import { NO_DEPS, parseSeconds, runStackAction, TIMEOUT, WAIT, type ActionOptions } from '../stack/stops.ts'
import { describeUnappliedChanges } from './local-changes.ts'
import { findServices, listInactiveServices, listOrphans, openProject, type OpenedProject } from './project.ts'
import { listReplicas, listServices, MAX_CONCURRENT_CALLS, toContainerName, type ComposeReplica } from './replicas.ts'

export const stop: CommandSpec = {
  name: 'stop',
  arguments: '[service...]',
  help: 'Stop services, and keep them stopped',
  options: [TIMEOUT],
  async run(cli, Services, options) {
    const project = await withFirstServices(cli, await openProject(cli, options, 'interrupt'))
    await runAction(cli, project, 'stop', { Services, ...readTimeout(options) })
    return 0
  },
}

export const start: CommandSpec = {
  name: 'start',
  arguments: '[service...]',
  help: 'Start services that are stopped or have ended, and their dependencies',
  options: [WAIT, { flags: '--wait-timeout <uint>', help: 'Fail after waiting this many seconds' }],
  async run(cli, Services, options) {
    const project = await openProject(cli, options, 'use')
    const seconds = Number(options['waitTimeout'] ?? 0)
    const signal = seconds === 0 ? cli.signal : AbortSignal.any([cli.signal, AbortSignal.timeout(seconds * 1_000)])
    try {
      await runAction(cli, project, 'start', { Services, signal, until: options['wait'] === true ? 'ready' : 'done' })
      return 0
    } catch (error) {
      if (!signal.aborted || cli.signal.aborted) throw error
      throw conflict('action-incomplete', `the services are not ready after ${seconds} s; the cluster keeps trying`)
    }
  },
}

export const restart: CommandSpec = {
  name: 'restart',
  arguments: '[service...]',
  help: 'Restart services in their containers, without applying local changes',
  options: [NO_DEPS, TIMEOUT],
  async run(cli, Services, options) {
    const project = await openProject(cli, options, 'interrupt')
    try {
      await runAction(cli, project, 'restart', { Services, NoDeps: options['deps'] === false, ...readTimeout(options) })
    } catch (error) {
      // A service may fail precisely because it lacks the user's fix.
      if (hasCode(error, 'action-incomplete')) await warnOfLocalChanges(cli, project, Services)
      throw error
    }
    await warnOfLocalChanges(cli, project, Services)
    return 0
  },
}

export const kill: CommandSpec = {
  name: 'kill',
  arguments: '[service...]',
  help: 'Kill services and keep them stopped, or send them another signal',
  options: [
    { flags: '--remove-orphans', help: 'Include the services that are no longer in the file' },
    { flags: '-s, --signal <string>', help: 'Signal to send to the containers', default: 'SIGKILL' },
  ],
  async run(cli, Services, options) {
    const signal = String(options['signal'])
    const project = await openProject(cli, options, 'interrupt')
    const includesOrphans = options['removeOrphans'] === true
    const excluded = Services.length === 0 ? await listExcluded(cli, project, includesOrphans) : []
    const services = findServices(project, Services).filter(({ Spec }) => !excluded.includes(Spec.Name))
    const replicas = await listReplicas(cli, services)
    const running = replicas.filter(({ state }) => state === 'running')
    if (!/^((SIG)?KILL|9)$/i.test(signal)) {
      if (running.length === 0) throw conflict('service-not-running', `no container runs that could get ${signal}`)
      const haveAll = await sendSignal(cli, running, signal)
      await warnOfLocalChanges(cli, project, Services)
      return haveAll ? 0 : 1
    }
    // The cluster would replace the other tasks, so they only get the stop. That also covers a failed signal.
    const supervised = running.filter(({ task }) => task.Status.Process !== undefined)
    await sendSignal(cli, supervised, signal)
    await runAction(cli, project, 'stop', { Services, Timeout: 0, includesOrphans })
    await warnOfLocalChanges(cli, project, Services)
    return 0
  },
}

/**
 * Ends a first release that is still building. It has no service to stop yet, and would start the stack after the stop.
 * @throws the errors of `replaceRelease`
 */
export async function withFirstServices(cli: Cli, project: OpenedProject): Promise<OpenedProject> {
  if (project.services.length > 0) return project
  await replaceRelease(cli, project.stack)
  return { ...project, services: await listServices(cli, project.stack) }
}

async function warnOfLocalChanges(cli: Cli, project: OpenedProject, services: readonly string[]): Promise<void> {
  cli.stderr.write(toLines(await describeUnappliedChanges(cli, project, services)))
}

export const readTimeout = ({ timeout }: OptionValues): ActionOptions =>
  typeof timeout === 'string' ? { Timeout: parseSeconds(timeout) } : {}

/** Returns the services that a command without names leaves alone, because `up` would not start them again. */
async function listExcluded(cli: Cli, project: OpenedProject, includesOrphans: boolean): Promise<readonly string[]> {
  const inactive = await listInactiveServices(cli, project)
  return includesOrphans ? inactive : [...inactive, ...listOrphans(project)]
}

/**
 * @param options its `Services` have the names of the Compose file. Without any, `listExcluded` applies
 * @throws not-found `stack`, `service-not-found`; the errors of `listInactiveServices` and `runStackAction`
 */
export async function runAction(
  cli: Cli,
  project: OpenedProject,
  action: StackAction,
  { includesOrphans = false, ...options }: ActionOptions & { readonly includesOrphans?: boolean },
): Promise<void> {
  const { Services: names = [] } = options
  if (project.services.length === 0) throw notFound('stack', `nothing found in stack: ${project.stack}`)
  // As in Compose, progress stays out of the output of a script that also writes a dump.
  const reporting = { ...cli, stdout: cli.stderr }
  if (names.length === 0) {
    const Exclude = await listExcluded(cli, project, includesOrphans)
    return runStackAction(reporting, project.stack, action, { ...options, ...(Exclude.length > 0 && { Exclude }) })
  }

  const undeployed = names.find((name) => findServices(project, [name]).length === 0)
  if (undeployed !== undefined && action !== 'stop')
    throw notFound('service-not-found', `service "${undeployed}" has no container to ${action}; "up" creates it`)
  const Services = findServices(project, names).map(({ Spec }) => Spec.Name)
  // An empty list would mean all services.
  if (Services.length > 0) await runStackAction(reporting, project.stack, action, { ...options, Services })
}

/** Prints the result for each replica, and returns whether all have got the signal. */
async function sendSignal(cli: Cli, replicas: readonly ComposeReplica[], signal: string): Promise<boolean> {
  const send = async (replica: ComposeReplica): Promise<boolean> => {
    const name = toContainerName(replica)
    try {
      await cli.client().json('POST', `/containers/${replica.task.ID}/kill`, { query: { signal }, signal: cli.signal })
      cli.stderr.write(`Sent ${signal} to ${name}\n`)
      return true
    } catch (error) {
      cli.signal.throwIfAborted()
      cli.stderr.write(toLines([`Cannot send ${signal} to ${name}: ${messageOf(error)}`]))
      return false
    }
  }
  const results = await pLimit(MAX_CONCURRENT_CALLS).map(replicas, send)
  return results.every(Boolean)
}
