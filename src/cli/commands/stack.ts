/** The commands `essaim stack …`. */
import { setTimeout as delay } from 'node:timers/promises'
import { describeUnfinishedStack } from '../../shared/api-types/release-texts.ts'
import { isUnfinished, type NewestRelease } from '../../shared/api-types/releases.ts'
import { formatNames } from '../../shared/api-types/stack-variables.ts'
import { EssaimError, failedPrecondition, messageOf, notFound } from '../../shared/base/errors.ts'
import { withJobsApart } from '../../shared/compose/job-section.ts'
import type { CommandSpec, GroupSpec, Cli } from '../command.ts'
import { confirmed } from '../confirm.ts'
import { stackLogsCommand } from '../service/log-search.ts'
import { LIST_FORMAT } from '../shared-options.ts'
import { stackContain } from '../stack/contain.ts'
import { stackEnvCommands } from '../stack/env.ts'
import { stackExportCommand } from '../stack/export.ts'
import { readSource } from '../stack/source.ts'
import { disconnect, stackGit, stackUpdate } from '../stack/git.ts'
import { stackRestart, stackStart, stackStop, stopDependents } from '../stack/stops.ts'
import { mergeComposeFiles, parseMergedFiles } from '../../shared/compose/load.ts'
import { NAMESPACE_LABEL } from '../../shared/compose/names.ts'
import { printListing, renderListing, type Fields } from '../output/listing.ts'
import { compareNames } from '../output/name-order.ts'
import { checkName, COMPOSE_FILE } from '../stack/options.ts'
import { RELEASE_COMMANDS } from '../stack/release-commands.ts'
import type { ServiceObject } from '../swarm-types.ts'
import { parseFilters } from '../values.ts'
import { stackRunCommand } from '../stack/run.ts'
import { discardRuns, listRuns } from '../stack/run-tasks.ts'
import { LIST_OPTIONS, TASK_LIST_OPTIONS, tasksText } from './node.ts'
import { SERVICE_COLUMNS, SERVICE_FIELDS } from './service.ts'
import { stackGrant, stackRevoke } from '../user/grants.ts'
import { announceWait } from '../waiting.ts'

const ofStack = (
  namespace: string,
  more: Readonly<Record<string, readonly string[]>> = {},
): Readonly<Record<string, readonly string[]>> => ({
  ...more,
  label: [...(more['label'] ?? []), `${NAMESPACE_LABEL}=${namespace}`],
})

/** Returns the newest releases that are in progress or have failed. Docker has none. */
async function listUnfinished(cli: Cli): Promise<readonly NewestRelease[]> {
  const all = await cli
    .client()
    .call('GET /stacks')
    .catch(() => [])
  return all.filter(isUnfinished)
}

const ls: CommandSpec = {
  name: 'ls',
  aliases: ['list'],
  help: 'List stacks',
  options: [LIST_FORMAT],
  async run(cli, _args, options) {
    const services = await cli.client().call('GET /services', { query: { filters: { label: [NAMESPACE_LABEL] } } })
    const counts = new Map<string, number>()
    for (const { Spec } of services) {
      const name = Spec.Labels?.[NAMESPACE_LABEL] ?? ''
      counts.set(name, (counts.get(name) ?? 0) + 1)
    }
    const empty = (await listUnfinished(cli)).filter(({ Stack }) => !counts.has(Stack))
    for (const { Stack } of empty) counts.set(Stack, 0)
    const notes = new Map(empty.map((release) => [release.Stack, describeUnfinishedStack(release)]))
    const fields: Fields<readonly [string, number]> = {
      Name: ['NAME', ([name]) => name],
      Services: ['SERVICES', ([, count]) => String(count)],
      // Without such a stack, the output is the same as Docker's.
      ...((empty.length > 0 || String(options['format']).includes('.Status')) && {
        Status: ['STATUS', ([name]) => notes.get(name) ?? ''],
      }),
    }
    const rows = [...counts].sort(([a], [b]) => compareNames(a, b))
    const columns = `{{.Name}}\t{{.Services}}${empty.length > 0 ? '\t{{.Status}}' : ''}`
    return printListing(cli, options, rows, { fields, columns })
  },
}

const ps: CommandSpec = {
  name: 'ps',
  arguments: '<stack>',
  help: 'List the tasks in the stack',
  configuredFormat: 'tasksFormat',
  options: TASK_LIST_OPTIONS,
  async run(cli, [namespace = ''], options) {
    const filters = ofStack(namespace, parseFilters(options['filter'] as string[] | undefined))
    const tasks = await cli.client().call('GET /tasks', { query: { filters, runs: true } })
    if (tasks.length === 0) throw notFound('stack', `nothing found in stack: ${namespace}`)
    cli.stdout.write(await tasksText(cli, tasks, options))
    return 0
  },
}

const services: CommandSpec = {
  name: 'services',
  arguments: '<stack>',
  help: 'List the services in the stack',
  configuredFormat: 'servicesFormat',
  options: LIST_OPTIONS,
  async run(cli, [namespace = ''], options) {
    const filters = ofStack(namespace, parseFilters(options['filter'] as string[] | undefined))
    const found = await cli.client().call('GET /services', { query: { filters, status: true } })
    if (found.length === 0) {
      cli.stderr.write(`Nothing found in stack: ${namespace}\n`)
      return 0
    }
    found.sort((a, b) => compareNames(a.Spec.Name, b.Spec.Name))
    const quiet = options['quiet'] === true ? (service: ServiceObject): string => service.ID.slice(0, 12) : undefined
    cli.stdout.write(
      renderListing(found, {
        fields: SERVICE_FIELDS,
        columns: SERVICE_COLUMNS,
        format: options['format'] as string | undefined,
        quiet,
      }),
    )
    return 0
  },
}

/** Removes services first, and then the objects that they used. The engine refuses to remove an object in use. */
const rm: CommandSpec = {
  name: 'rm',
  aliases: ['remove', 'down'],
  arguments: '<stack...>',
  help: 'Remove one or more stacks',
  options: [
    { flags: '-d, --detach [bool]', bool: true, default: true, help: 'Do not wait for stack removal' },
    { flags: '-y, --yes', help: 'Do not ask at a terminal (Essaim only)' },
  ],
  async run(cli, namespaces, options) {
    for (const namespace of namespaces) checkName(namespace)
    if (cli.stdin.isTTY && options['yes'] !== true) await confirmRemoval(cli, namespaces)
    let status = 0
    for (const namespace of namespaces) {
      if (!(await removeStack(cli, namespace, options['detach'] !== false))) status = 1
    }
    return status
  },
}

/** @throws failed-precondition `unconfirmed` */
async function confirmRemoval(cli: Cli, namespaces: readonly string[]): Promise<void> {
  const lists = namespaces.map((namespace) =>
    cli.client().call('GET /services', { query: { filters: ofStack(namespace) } }),
  )
  const names = (await Promise.all(lists)).flat().map(({ Spec }) => Spec.Name)
  if (names.length === 0) return
  const question = `Remove ${names.sort().join(', ')}? Volumes stay, except those of previews. Secrets and configs stay with them.`
  if (!(await confirmed(cli, question))) throw failedPrecondition('unconfirmed', 'Nothing was removed')
}

async function removeStack(cli: Cli, namespace: string, detach: boolean): Promise<boolean> {
  const client = cli.client()
  // Otherwise the next push would bring the stack back.
  if ((await disconnect(cli, namespace)) === 'preview') {
    if (!detach) await announceWait(cli.stderr, 'Waiting for the tasks to stop', untilGone(cli, namespace))
    return true
  }
  const query = { filters: ofStack(namespace) }
  const [found, networks, secrets, configs] = await Promise.all([
    client.call('GET /services', { query }),
    client.call('GET /networks', { query }),
    client.call('GET /secrets', { query }),
    client.call('GET /configs', { query }),
  ])
  const release = found.length === 0 ? (await listUnfinished(cli)).find(({ Stack }) => Stack === namespace) : undefined
  const runs = await listRuns(cli, namespace)
  if (release === undefined && runs.length + found.length + networks.length + secrets.length + configs.length === 0) {
    cli.stderr.write(`Nothing found in stack: ${namespace}\n`)
    return true
  }
  const volumes = await retainFiles(cli, namespace)
  await discardRuns(cli, namespace, runs)
  if (found.length > 1) await stopDependents(cli, namespace)
  const files = [
    ...secrets.map((each) => ['secret', each.Spec.Name, `/secrets/${each.ID}`] as const),
    ...configs.map((each) => ['config', each.Spec.Name, `/configs/${each.ID}`] as const),
  ]
  const targets = [
    ...found.map((each) => ['service', each.Spec.Name, `/services/${each.ID}`] as const),
    ...(volumes.length === 0 ? files : []),
    ...networks.map((each) => ['network', each.Name, `/networks/${each.Id}`] as const),
  ]
  if (volumes.length > 0)
    for (const [kind, name] of files) cli.stdout.write(`Keeping ${kind} ${name} for ${formatNames(volumes)}\n`)
  let succeeded = true
  for (const [kind, name, path] of targets) {
    cli.stdout.write(`Removing ${kind} ${name}\n`)
    try {
      await client.json('DELETE', path)
    } catch (error) {
      cli.stderr.write(`Failed to remove ${kind} ${name}: ${messageOf(error)}\n`)
      succeeded = false
    }
  }
  if (release !== undefined) await cancelRelease(cli, release)
  if (!detach) await announceWait(cli.stderr, 'Waiting for the tasks to stop', untilGone(cli, namespace))
  if (!succeeded) cli.stderr.write(`Failed to remove some resources from stack: ${namespace}\n`)
  return succeeded
}

/** Returns the volumes for which the stack keeps its secrets and configs. Docker does not know the route. */
async function retainFiles(cli: Cli, name: string): Promise<readonly string[]> {
  try {
    return (await cli.client().call('POST /stacks/{name}/retain', { params: { name } })).Volumes
  } catch (error) {
    if (error instanceof EssaimError && error.class === 'not-found') return []
    throw error
  }
}

async function cancelRelease(cli: Cli, release: NewestRelease): Promise<void> {
  const action = release.State === 'failed' ? 'Removing the failed' : 'Cancelling'
  cli.stdout.write(`${action} release ${release.Number} of ${release.Stack}\n`)
  try {
    await cli
      .client()
      .call('POST /stacks/{name}/releases/{number}/cancel', { params: { name: release.Stack, number: release.Number } })
  } catch (error) {
    // The removal of its network may have ended it already.
    if (!(error instanceof EssaimError && error.class === 'conflict')) throw error
  }
}

async function untilGone(cli: Cli, namespace: string): Promise<void> {
  for (;;) {
    const tasks = await cli.client().call('GET /tasks', { query: { filters: ofStack(namespace), runs: true } })
    if (
      tasks.every(({ Status }) =>
        ['complete', 'shutdown', 'failed', 'rejected', 'remove', 'orphaned'].includes(Status.State),
      )
    )
      return
    await delay(200, undefined, { signal: cli.signal })
  }
}

const config: CommandSpec = {
  name: 'config',
  help: 'Outputs the final config file, after doing merges and interpolations',
  options: [COMPOSE_FILE, { flags: '--skip-interpolation', help: 'Skip interpolation and output only merged config' }],
  async run(cli, _args, options) {
    const { formatLongForm, formatYaml } = await import('../../shared/compose/long-form.ts')
    const source = await readSource(cli, options['composeFile'] as string[] | undefined)
    const merged = mergeComposeFiles(source.paths, {
      ...source,
      skipInterpolation: options['skipInterpolation'] === true,
    })
    cli.stdout.write(
      options['skipInterpolation'] === true
        ? formatYaml(withJobsApart(merged.tree))
        : formatLongForm(parseMergedFiles(merged)),
    )
    return 0
  },
}

const stack: GroupSpec = {
  name: 'stack',
  help: 'Manage Swarm stacks',
  commands: [
    config,
    stackContain,
    ...RELEASE_COMMANDS,
    stackEnvCommands,
    stackExportCommand,
    stackGit,
    stackGrant,
    stackLogsCommand,
    ls,
    ps,
    stackRestart,
    stackRevoke,
    rm,
    stackRunCommand,
    services,
    stackStart,
    stackStop,
    stackUpdate,
  ],
}

export default [stack]
