/** The commands `essaim stack …`. */
import { text as readText } from 'node:stream/consumers'
import { EssaimError, invalidArgument, messageOf, notFound } from '../../base/errors.ts'
import type { EngineClient } from '../client.ts'
import type { CommandSpec, GroupSpec, OptionSpec, OptionValues, Cli } from '../command.ts'
import { currentFolder } from '../stack/folder.ts'
import { loadComposeFiles } from '../../compose/load.ts'
import { toStack, type Dependency, type Stack } from '../../compose/stack.ts'
import { IMAGE_LABEL, NAMESPACE_LABEL } from '../../compose/names.ts'
import { renderListing, type Fields } from '../output/listing.ts'
import { registryAuthOf } from '../registry-auth.ts'
import { withOwnFields } from '../service/spec.ts'
import { showConvergence } from '../service/progress.ts'
import { startOrder, untilReady } from '../stack/dependencies.ts'
import {
  createFiles,
  failing,
  FILE_KINDS,
  pruneFiles,
  reportLeftover,
  type ChosenFile,
  type StackFileKind,
} from '../stack/files.ts'
import type { NamedObject, ServiceObject, TaskObject } from '../swarm-types.ts'
import { parseFilters } from '../values.ts'
import { LIST_OPTIONS, TASK_LIST_OPTIONS, tasksText } from './node.ts'
import { SERVICE_COLUMNS, SERVICE_FIELDS } from './service.ts'
import { checkNetworks, createNetworks, pruneNetworks, type NetworkObject } from '../stack/networks.ts'
import { changedVolumes } from '../../compose/differences.ts'

const ofStack = (
  namespace: string,
  more: Readonly<Record<string, readonly string[]>> = {},
): Readonly<Record<string, readonly string[]>> => ({
  ...more,
  label: [...(more['label'] ?? []), `${NAMESPACE_LABEL}=${namespace}`],
})

function checkName(namespace: string): void {
  if (namespace.trim() === '' || /[:/\s]/.test(namespace))
    throw invalidArgument('stack-name', `invalid stack name: "${namespace}"`)
}

const COMPOSE_FILE: OptionSpec = {
  flags: '-c, --compose-file <file>',
  list: true,
  help: 'Path to a Compose file, or "-" to read from stdin',
}

async function readStdin(cli: Cli, files: readonly string[]): Promise<string> {
  return files.includes('-') ? await readText(cli.stdin) : ''
}

const RESOLVE_MODES: readonly string[] = ['always', 'changed', 'never']

const deploy: CommandSpec = {
  name: 'deploy',
  aliases: ['up'],
  arguments: '<stack>',
  help: 'Deploy a new stack or update an existing stack',
  options: [
    COMPOSE_FILE,
    {
      flags: '-d, --detach [bool]',
      bool: true,
      help: 'Exit immediately instead of waiting for the stack services to converge (default true)',
    },
    { flags: '--prune', help: 'Prune services that are no longer referenced' },
    { flags: '-q, --quiet', help: 'Suppress progress output' },
    {
      flags: '--resolve-image <mode>',
      choices: RESOLVE_MODES,
      default: 'always',
      help: 'Query the registry to resolve image digest and supported platforms ("always", "changed", "never")',
    },
    { flags: '--with-registry-auth', help: 'Send registry authentication details to Swarm agents' },
  ],
  async run(cli, [namespace = ''], options) {
    checkName(namespace)
    const resolve = String(options['resolveImage'])
    if (!RESOLVE_MODES.includes(resolve))
      throw invalidArgument('flag', `Invalid option ${resolve} for flag --resolve-image`)
    const files = (options['composeFile'] as string[] | undefined) ?? []
    const loaded = loadComposeFiles(files, {
      folder: currentFolder(),
      environment: cli.env,
      stdin: await readStdin(cli, files),
    })
    const stack = toStack(loaded, { namespace })
    for (const warning of stack.warnings) cli.stderr.write(`${warning}\n`)
    if (options['detach'] === undefined)
      cli.stderr.write(
        'Since --detach=false was not specified, tasks will be created in the background.\nIn a future release, --detach=false will become the default.\n',
      )
    const client = cli.client()
    const prunes = options['prune'] === true
    const missing = await checkNetworks(cli, client, namespace, stack)
    await pruneServices(cli, client, namespace, stack, prunes)
    await createNetworks(cli, client, missing)
    const chosen = {
      secret: await createFiles(cli, client, 'secret', stack.secrets),
      config: await createFiles(cli, client, 'config', stack.configs),
    }
    const services = await deployServices(cli, client, { namespace, stack, files: chosen, options })
    for (const kind of FILE_KINDS) await pruneFiles(cli, client, kind, { namespace, chosen: chosen[kind], prunes })
    if (options['detach'] === false)
      for (const id of services) await showConvergence(cli, id, { quiet: options['quiet'] === true })
    await pruneNetworks(cli, client, namespace, stack, prunes)
    return 0
  },
}

async function pruneServices(
  cli: Cli,
  client: EngineClient,
  namespace: string,
  stack: Stack,
  prunes: boolean,
): Promise<void> {
  const names = new Set(stack.services.map((service) => String(service['Name'])))
  const existing = await client.json<ServiceObject[]>('GET', '/services', { query: { filters: ofStack(namespace) } })
  for (const service of existing.filter(({ Spec }) => !names.has(Spec.Name))) {
    if (prunes) {
      cli.stdout.write(`Removing service ${service.Spec.Name}\n`)
      await client.json('DELETE', `/services/${service.ID}`)
    } else reportLeftover(cli, 'service', service.Spec.Name)
  }
}

type Json = Record<string, unknown>
type Files = Readonly<Record<StackFileKind, ReadonlyMap<string, ChosenFile>>>

/** Replaces the names of secrets and configs in a service spec by their current versions. */
function withFiles(spec: Json, files: Files): Json {
  const template = spec['TaskTemplate'] as Json
  const container = template['ContainerSpec'] as Json
  const resolved = (key: 'Secret' | 'Config'): Json => {
    const chosen = files[key === 'Secret' ? 'secret' : 'config']
    const references = container[`${key}s`] as Json[] | undefined
    if (references === undefined) return {}
    return {
      [`${key}s`]: references.map((each) => ({
        ...each,
        [`${key}ID`]: chosen.get(String(each[`${key}Name`]))?.id,
        [`${key}Name`]: chosen.get(String(each[`${key}Name`]))?.name,
      })),
    }
  }
  return {
    ...spec,
    TaskTemplate: { ...template, ContainerSpec: { ...container, ...resolved('Secret'), ...resolved('Config') } },
  }
}

interface Deployment {
  readonly namespace: string
  readonly stack: Stack
  readonly files: Files
  readonly options: OptionValues
}

/** Deploys the services in the order of their dependencies. Returns the services' ids. */
async function deployServices(cli: Cli, client: EngineClient, deployment: Deployment): Promise<readonly string[]> {
  const { namespace, stack } = deployment
  const existing = await client.json<ServiceObject[]>('GET', '/services', { query: { filters: ofStack(namespace) } })
  const specs = new Map(stack.services.map((spec) => [String(spec['Name']), spec]))
  const deployed: string[] = []
  for (const name of startOrder([...specs.keys()], stack.dependencies)) {
    for (const dependency of stack.dependencies.get(name) ?? []) await waitFor(cli, dependency)
    deployed.push(
      await deployService(cli, client, withFiles(specs.get(name) ?? {}, deployment.files), {
        ...deployment,
        known: existing.find(({ Spec }) => Spec.Name === name),
      }),
    )
  }
  return deployed
}

async function waitFor(cli: Cli, dependency: Dependency): Promise<void> {
  try {
    await untilReady(cli, dependency)
  } catch (error) {
    if (dependency.required || !(error instanceof EssaimError)) throw error
    cli.stderr.write(`optional ${messageOf(error)}\n`)
  }
}

async function deployService(
  cli: Cli,
  client: EngineClient,
  spec: Json,
  { options, known }: Deployment & { readonly known: ServiceObject | undefined },
): Promise<string> {
  const name = String(spec['Name'])
  const image = String(((spec['TaskTemplate'] as Json)['ContainerSpec'] as Json)['Image'])
  const headers =
    options['withRegistryAuth'] === true ? { 'X-Registry-Auth': registryAuthOf(cli.configDir, image, 'refused') } : {}
  const query = { resolveImage: options['resolveImage'] === 'never' ? '0' : undefined }
  if (known === undefined) {
    cli.stdout.write(`Creating service ${name}\n`)
    const { ID, Warnings } = await failing(
      `failed to create service ${name}`,
      client.json<{ ID: string; Warnings?: string[] | null }>('POST', '/services/create', {
        query,
        body: spec,
        headers,
      }),
    )
    for (const warning of Warnings ?? []) cli.stderr.write(`${warning}\n`)
    return ID
  }
  cli.stdout.write(`Updating service ${name} (id: ${known.ID})\n`)
  for (const volume of changedVolumes(spec, known.Spec))
    cli.stderr.write(
      `volume ${volume} has other driver_opts than before; nodes that already have it keep the old ones\n`,
    )
  const request = {
    query: { ...query, version: known.Version.Index },
    body: withOwnFields(withKeptFields(spec, known, options['resolveImage'] as string), known.Spec),
    headers,
  }
  const reply = await failing(
    `failed to update service ${name}`,
    client.json<{ Warnings?: string[] | null } | undefined>('POST', `/services/${known.ID}/update`, request),
  )
  for (const warning of reply?.Warnings ?? []) cli.stderr.write(`${warning}\n`)
  return known.ID
}

/**
 * Copies to the new spec what a deployment must not change: the counter of forced updates, and the image's digest if
 * the compose file still has the same image name. With `--resolve-image always`, the digest is not kept.
 */
function withKeptFields(spec: Json, known: ServiceObject, resolveImage: string): Json {
  const template = spec['TaskTemplate'] as Json
  const before = known.Spec.TaskTemplate
  const sameImage =
    known.Spec.Labels?.[IMAGE_LABEL] === (spec['Labels'] as Readonly<Record<string, string>>)[IMAGE_LABEL]
  const keep = sameImage && resolveImage !== 'always' && before.ContainerSpec !== undefined
  const container = { ...(template['ContainerSpec'] as Json), ...(keep && { Image: before.ContainerSpec.Image }) }
  return { ...spec, TaskTemplate: { ...template, ContainerSpec: container, ForceUpdate: before['ForceUpdate'] ?? 0 } }
}

const ls: CommandSpec = {
  name: 'ls',
  aliases: ['list'],
  help: 'List stacks',
  options: [
    {
      flags: '--format <string>',
      help: "Format output using a custom template ('table', 'table TEMPLATE', 'json', 'TEMPLATE')",
    },
  ],
  async run(cli, _args, options) {
    const services = await cli
      .client()
      .json<ServiceObject[]>('GET', '/services', { query: { filters: { label: [NAMESPACE_LABEL] } } })
    const counts = new Map<string, number>()
    for (const { Spec } of services) {
      const name = Spec.Labels?.[NAMESPACE_LABEL] ?? ''
      counts.set(name, (counts.get(name) ?? 0) + 1)
    }
    const fields: Fields<readonly [string, number]> = {
      Name: ['NAME', ([name]) => name],
      Services: ['SERVICES', ([, count]) => String(count)],
    }
    const rows = [...counts].sort(([a], [b]) => a.localeCompare(b, 'en', { numeric: true }))
    cli.stdout.write(
      renderListing(rows, {
        fields,
        columns: '{{.Name}}\t{{.Services}}',
        format: options['format'] as string | undefined,
      }),
    )
    return 0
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
    const tasks = await cli.client().json<TaskObject[]>('GET', '/tasks', { query: { filters } })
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
    const found = await cli.client().json<ServiceObject[]>('GET', '/services', { query: { filters, status: true } })
    if (found.length === 0) {
      cli.stderr.write(`Nothing found in stack: ${namespace}\n`)
      return 0
    }
    found.sort((a, b) => a.Spec.Name.localeCompare(b.Spec.Name, 'en', { numeric: true }))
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
  options: [{ flags: '-d, --detach [bool]', bool: true, default: true, help: 'Do not wait for stack removal' }],
  async run(cli, namespaces, options) {
    let status = 0
    for (const namespace of namespaces) {
      checkName(namespace)
      if (!(await removeStack(cli, namespace, options['detach'] !== false))) status = 1
    }
    return status
  },
}

async function removeStack(cli: Cli, namespace: string, detach: boolean): Promise<boolean> {
  const client = cli.client()
  const query = { filters: ofStack(namespace) }
  const [found, networks, secrets, configs] = await Promise.all([
    client.json<ServiceObject[]>('GET', '/services', { query }),
    client.json<NetworkObject[]>('GET', '/networks', { query }),
    client.json<NamedObject[]>('GET', '/secrets', { query }),
    client.json<NamedObject[]>('GET', '/configs', { query }),
  ])
  if (found.length + networks.length + secrets.length + configs.length === 0) {
    cli.stderr.write(`Nothing found in stack: ${namespace}\n`)
    return true
  }
  const targets = [
    ...found.map((each) => ['service', each.Spec.Name, `/services/${each.ID}`] as const),
    ...secrets.map((each) => ['secret', each.Spec.Name, `/secrets/${each.ID}`] as const),
    ...configs.map((each) => ['config', each.Spec.Name, `/configs/${each.ID}`] as const),
    ...networks.map((each) => ['network', each.Name, `/networks/${each.Id}`] as const),
  ]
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
  if (!detach) await untilGone(cli, namespace)
  if (!succeeded) cli.stderr.write(`Failed to remove some resources from stack: ${namespace}\n`)
  return succeeded
}

async function untilGone(cli: Cli, namespace: string): Promise<void> {
  const { setTimeout: delay } = await import('node:timers/promises')
  for (;;) {
    const tasks = await cli.client().json<TaskObject[]>('GET', '/tasks', { query: { filters: ofStack(namespace) } })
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
    const [{ stringify }, { longForm }] = await Promise.all([import('yaml'), import('../../compose/long-form.ts')])
    const files = (options['composeFile'] as string[] | undefined) ?? []
    const loaded = loadComposeFiles(files, {
      folder: currentFolder(),
      environment: cli.env,
      stdin: await readStdin(cli, files),
      skipInterpolation: options['skipInterpolation'] === true,
    })
    cli.stdout.write(
      stringify(options['skipInterpolation'] === true ? loaded.tree : longForm(loaded), {
        version: '1.1',
      }),
    )
    return 0
  },
}

const stack: GroupSpec = {
  name: 'stack',
  help: 'Manage Swarm stacks',
  commands: [config, deploy, ls, ps, rm, services],
}

export default [stack]
