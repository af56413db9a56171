/** The commands `essaim service …`. */
import { invalidArgument, messageOf, notFound } from '../../shared/base/errors.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import type { EngineClient } from '../client.ts'
import type { CommandSpec, GroupSpec, OptionValues, Cli } from '../command.ts'
import { refuseContentTrust } from '../content-trust.ts'
import { forEach } from '../each.ts'
import { inspectObjects } from '../inspect.ts'
import { printListing, type Fields } from '../output/listing.ts'
import { renderService } from '../output/service-pretty.ts'
import { compareNames } from '../output/name-order.ts'
import { registryAuthOf } from '../registry-auth.ts'
import { automationLines, formatNextRun, webhookCommand } from '../service/automation.ts'
import { logsCommand } from '../service/logs.ts'
import { CREATE_OPTIONS, UPDATE_OPTIONS } from '../service/options.ts'
import { showConvergence } from '../service/progress.ts'
import { withOwnFields } from '../service/own-fields.ts'
import { changedSpec, specOfFlags } from '../service/spec.ts'
import type { FileIdLookup } from '../service/values.ts'
import { historyCommand, listOwnReleases } from '../service/versions.ts'
import type { Json } from '../parse/given-flags.ts'
import { INSPECT_FORMAT } from '../shared-options.ts'
import type { ServiceObject, ServiceSpecObject } from '../swarm-types.ts'
import type { PortConfigObject } from '../../shared/syntax/ports.ts'
import { listedImage } from '../../shared/syntax/image-reference.ts'
import { parseFilters } from '../values.ts'
import { LIST_OPTIONS, nodeReference, TASK_LIST_OPTIONS, tasksText } from './node.ts'

const DETACHABLE = [
  { flags: '-d, --detach [bool]', bool: true, help: 'Exit immediately instead of waiting for the service to converge' },
] as const

function lookupOf(client: EngineClient): FileIdLookup {
  const find = async (kind: 'secret' | 'config', name: string): Promise<string> => {
    const found = await client.call(`GET /${kind}s`, { query: { filters: { name: [name] } } })
    const object = found.find(({ Spec }) => Spec.Name === name)
    if (object === undefined) throw notFound(kind, `${kind} not found: ${name}`)
    return object.ID
  }
  return { secret: (name) => find('secret', name), config: (name) => find('config', name) }
}

/** Returns a service by its name or id. */
async function fetchService(client: EngineClient, reference: string): Promise<ServiceObject> {
  return client.call('GET /services/{id}', { params: { id: reference }, query: { insertDefaults: false } })
}

async function converge(cli: Cli, id: string, options: OptionValues, name?: string): Promise<void> {
  if (options['detach'] === true) return
  await showConvergence(cli, id, {
    quiet: options['quiet'] === true,
    ...(name !== undefined && { name }),
  })
}

const create: CommandSpec = {
  name: 'create',
  arguments: '<image> [command...]',
  usage: 'IMAGE [COMMAND] [ARG...]',
  help: 'Create a new service',
  options: CREATE_OPTIONS,
  passThrough: true,
  async run(cli, [image = '', ...args], options) {
    refuseContentTrust(cli, options, image)
    const client = cli.client()
    const spec = await specOfFlags(image, args, options, cli.env, lookupOf(client))
    const auth = options['withRegistryAuth'] === true ? registryAuthOf(cli.configDir, image, 'refused') : undefined
    const created = await client.call('POST /services/create', {
      query: { resolveImage: options['resolveImage'] === false ? '0' : undefined },
      body: spec,
      headers: { ...(auth !== undefined && { 'X-Registry-Auth': auth }) },
    })
    for (const warning of created.Warnings ?? []) cli.stderr.write(`${warning}\n`)
    cli.stdout.write(`${created.ID}\n`)
    await converge(cli, created.ID, options)
    return 0
  },
}

interface UpdateExtras {
  /** `previous`, or the number of a version. */
  readonly rollback?: string
  readonly auth?: string | undefined
  /** Whether the manager pins an image that has no digest. Defaults to false. */
  readonly resolveImage?: boolean
  /** The user has named the order of the update. */
  readonly hasOrder?: boolean
  /** The user has given `--rebalance`. It is refused if no task can move, even if the service has it already. */
  readonly demandsRebalance?: boolean
}

async function sendUpdate(
  cli: Cli,
  service: ServiceObject,
  spec: Json | ServiceSpecObject,
  extras: UpdateExtras = {},
): Promise<void> {
  const reply = await cli.client().call('POST /services/{id}/update', {
    params: { id: service.ID },
    query: {
      version: service.Version.Index,
      registryAuthFrom: extras.auth === undefined ? 'spec' : undefined,
      rollback: extras.rollback,
      chooseOrder: extras.hasOrder === true || service.Spec.Labels?.[STACK_LABEL] === undefined ? undefined : '1',
      demandRebalance: extras.demandsRebalance === true ? '1' : undefined,
      resolveImage: extras.resolveImage === true ? undefined : '0',
    },
    body: spec,
    headers: { ...(extras.auth !== undefined && { 'X-Registry-Auth': extras.auth }) },
  })
  for (const warning of reply?.Warnings ?? []) cli.stderr.write(`${warning}\n`)
}

/** Flags that do not change the spec, and can be combined with --rollback. */
const WITH_ROLLBACK = new Set(['rollback', 'detach', 'quiet', 'resolveImage', 'healthcheck'])

const update: CommandSpec = {
  name: 'update',
  arguments: '<service>',
  help: 'Update a service',
  options: UPDATE_OPTIONS,
  async run(cli, [reference = ''], options) {
    if (typeof options['image'] === 'string') refuseContentTrust(cli, options, options['image'])
    const client = cli.client()
    const service = await fetchService(client, reference)
    const network = async (name: string): Promise<string> =>
      (await client.call('GET /networks/{id}', { params: { id: name }, query: { scope: 'swarm' } })).Id
    if (options['rollback'] === true && Object.keys(options).some((name) => !WITH_ROLLBACK.has(name)))
      throw invalidArgument('rollback', 'other flags may not be combined with --rollback')
    if (options['rollback'] === true) await sendUpdate(cli, service, service.Spec, { rollback: 'previous' })
    else {
      const spec = await changedSpec(service.Spec, options, {
        env: cli.env,
        lookup: lookupOf(client),
        network,
      })
      const image = String((spec['TaskTemplate'] as { ContainerSpec: { Image: string } }).ContainerSpec.Image)
      await sendUpdate(cli, service, withOwnFields(spec, service.Spec), {
        hasOrder: options['updateOrder'] !== undefined,
        demandsRebalance: options['rebalance'] === true,
        resolveImage: options['image'] !== undefined && options['resolveImage'] !== false,
        auth: options['withRegistryAuth'] === true ? registryAuthOf(cli.configDir, image, 'refused') : undefined,
      })
    }
    cli.stdout.write(`${reference}\n`)
    await converge(cli, service.ID, options, reference)
    return 0
  },
}

const rollback: CommandSpec = {
  name: 'rollback',
  arguments: '<service>',
  help: "Revert changes to a service's configuration",
  options: [
    ...DETACHABLE,
    { flags: '-q, --quiet', help: 'Suppress progress output' },
    { flags: '--to <int>', help: 'Restore this version of "service history" (Essaim only)' },
  ],
  async run(cli, [reference = ''], options) {
    const to = options['to'] as string | undefined
    if (to !== undefined && !/^\d+$/.test(to))
      throw invalidArgument('bad-option', `invalid argument "${to}" for "--to": use a number from "service history"`)
    const service = await fetchService(cli.client(), reference)
    const [release] = to === undefined ? [] : await listOwnReleases(cli, service)
    if (release !== undefined) {
      const command = `essaim stack rollback ${release.Stack} ${to}`
      throw invalidArgument('bad-option', `--to: ${reference} changes with the releases of its stack; run "${command}"`)
    }
    await sendUpdate(cli, service, service.Spec, { rollback: to ?? 'previous' })
    cli.stdout.write(`${reference}\n`)
    await converge(cli, service.ID, options, reference)
    return 0
  },
}

/** Returns a service's mode as lists show it: `replicated`, `global`, `replicated job` or `global job`. */
function formatMode({ Spec: { Mode } }: ServiceObject): string {
  if (Mode?.Global !== undefined) return 'global'
  if (Mode?.ReplicatedJob !== undefined) return 'replicated job'
  if (Mode?.GlobalJob !== undefined) return 'global job'
  return 'replicated'
}

function formatReplicas(service: ServiceObject): string {
  const { RunningTasks = 0, DesiredTasks = 0, CompletedTasks = 0 } = service.ServiceStatus ?? {}
  const max = (service.Spec.TaskTemplate['Placement'] as { MaxReplicas?: number } | undefined)?.MaxReplicas ?? 0
  const job = service.Spec.Mode?.ReplicatedJob
  if (job !== undefined)
    return `${RunningTasks}/${DesiredTasks} (${CompletedTasks}/${job.TotalCompletions ?? 0} completed)`
  if (service.Spec.Mode?.GlobalJob !== undefined)
    return `${RunningTasks}/${DesiredTasks} (${CompletedTasks}/${DesiredTasks} completed)`
  if (service.StopStatus !== undefined)
    return `${RunningTasks}/${DesiredTasks} (${service.StopStatus.Starting ? 'waits to start' : 'stopped'})`
  // A service that has finished desires no tasks.
  if (RunningTasks + DesiredTasks === 0 && CompletedTasks > 0) return '0/0 (completed)'
  return `${RunningTasks}/${DesiredTasks}${max > 0 ? ` (max ${max} per node)` : ''}`
}

/** Formats published ports. Consecutive ports are shown as a range: `*:8000-8002->80-82/tcp`. */
function portsText(ports: readonly PortConfigObject[]): string {
  const sorted = ports
    .filter((port) => port.PublishMode !== 'host')
    .sort(
      (a, b) => (a.Protocol ?? '').localeCompare(b.Protocol ?? '') || (a.PublishedPort ?? 0) - (b.PublishedPort ?? 0),
    )
  const ranges: { address: string; protocol: string; published: [number, number]; target: [number, number] }[] = []
  for (const { Protocol = 'tcp', PublishedPort = 0, TargetPort = 0, HostIP: address = '*' } of sorted) {
    const last = ranges.at(-1)
    if (
      last?.protocol === Protocol &&
      last.address === address &&
      PublishedPort === last.published[1] + 1 &&
      TargetPort === last.target[1] + 1
    ) {
      last.published[1] = PublishedPort
      last.target[1] = TargetPort
    } else
      ranges.push({
        address,
        protocol: Protocol,
        published: [PublishedPort, PublishedPort],
        target: [TargetPort, TargetPort],
      })
  }
  const span = ([from, to]: [number, number]): string => (from === to ? String(from) : `${from}-${to}`)
  return ranges
    .map(({ address, protocol, published, target }) => `${address}:${span(published)}->${span(target)}/${protocol}`)
    .join(', ')
}

export const SERVICE_FIELDS: Fields<ServiceObject> = {
  ID: ['ID', (service) => service.ID.slice(0, 12)],
  Name: ['NAME', (service) => service.Spec.Name],
  Mode: ['MODE', formatMode],
  Replicas: ['REPLICAS', formatReplicas],
  Image: ['IMAGE', (service) => listedImage(service.Spec.TaskTemplate.ContainerSpec?.Image ?? '')],
  Ports: ['PORTS', (service) => portsText(service.Endpoint?.Ports ?? [])],
}

export const SERVICE_COLUMNS = '{{.ID}}\t{{.Name}}\t{{.Mode}}\t{{.Replicas}}\t{{.Image}}\t{{.Ports}}'

const ls: CommandSpec = {
  name: 'ls',
  aliases: ['list'],
  help: 'List services',
  configuredFormat: 'servicesFormat',
  options: LIST_OPTIONS,
  async run(cli, _args, options) {
    const services = await cli.client().call('GET /services', {
      query: { filters: parseFilters(options['filter'] as string[] | undefined), status: true },
    })
    services.sort((a, b) => compareNames(a.Spec.Name, b.Spec.Name))
    // Without schedules, the table and the JSON are the same as Docker's.
    const hasNextRun = services.some(formatNextRun) || String(options['format']).includes('.NextRun')
    return printListing(cli, options, services, {
      fields: hasNextRun ? { ...SERVICE_FIELDS, NextRun: ['NEXT RUN', formatNextRun] } : SERVICE_FIELDS,
      columns: hasNextRun ? `${SERVICE_COLUMNS}\t{{.NextRun}}` : SERVICE_COLUMNS,
      quiet: (service) => service.ID.slice(0, 12),
    })
  },
}

const ps: CommandSpec = {
  name: 'ps',
  aliases: ['tasks'],
  arguments: '<service...>',
  help: 'List the tasks of one or more services',
  configuredFormat: 'tasksFormat',
  options: TASK_LIST_OPTIONS,
  async run(cli, args, options) {
    const client = cli.client()
    const filters: Record<string, readonly string[]> = { ...parseFilters(options['filter'] as string[] | undefined) }
    if (filters['node'] !== undefined)
      filters['node'] = await Promise.all(filters['node'].map((node) => nodeReference(client, node)))
    const missing: string[] = []
    const services: ServiceObject[] = []
    for (const reference of args) {
      try {
        services.push(await fetchService(client, reference))
      } catch (error) {
        if ((error as { class?: string }).class !== 'not-found') throw error
        missing.push(`no such service: ${reference}`)
      }
    }
    if (services.length > 0) {
      const tasks = await client.call('GET /tasks', {
        query: { filters: { ...filters, service: services.map(({ ID }) => ID) } },
      })
      cli.stdout.write(await tasksText(cli, tasks, options['quiet'] === true ? { ...options, trunc: false } : options))
    }
    const notes = services.flatMap((service) => automationLines(service, cli.now()))
    if (notes.length > 0 && !options['quiet'] && !options['format']) cli.stdout.write(`\n${notes.join('\n')}\n`)
    for (const line of missing) cli.stderr.write(`${line}\n`)
    return missing.length > 0 ? 1 : 0
  },
}

async function networkNames(client: EngineClient): Promise<ReadonlyMap<string, string>> {
  const networks = await client.call('GET /networks')
  return new Map(networks.map(({ Id, Name }) => [Id, Name]))
}

const inspect: CommandSpec = {
  name: 'inspect',
  arguments: '<service...>',
  help: 'Display detailed information on one or more services',
  configuredFormat: 'serviceInspectFormat',
  options: [INSPECT_FORMAT, { flags: '--pretty', help: 'Print the information in a human friendly format' }],
  async run(cli, args, options) {
    const format = options['format'] as string | undefined
    if (options['pretty'] === true && (format ?? '') !== '')
      throw invalidArgument('format', '--format is incompatible with human friendly format')
    const pretty = options['pretty'] === true || format === 'pretty'
    const names = pretty ? await networkNames(cli.client()) : new Map<string, string>()
    return inspectObjects(cli, args, {
      get: (reference) =>
        cli
          .client()
          .call('GET /services/{id}', { params: { id: reference }, query: { insertDefaults: true } })
          .catch((error: unknown) => {
            throw (error as { class?: string }).class === 'not-found'
              ? notFound('service', `Error: no such service: ${reference}`)
              : error
          }),
      format,
      pretty: pretty ? (service) => renderService(service, names) : undefined,
    })
  },
}

const rm: CommandSpec = {
  name: 'rm',
  aliases: ['remove'],
  arguments: '<service...>',
  help: 'Remove one or more services',
  run: (cli, args) =>
    forEach(cli, args, async (reference) => {
      await cli.client().json('DELETE', `/services/${encodeURIComponent(reference)}`)
      cli.stdout.write(`${reference}\n`)
    }),
}

async function scaleOne(cli: Cli, text: string): Promise<ServiceObject> {
  const [reference = '', count = ''] = text.split('=', 2)
  if (!/^\d+$/.test(count))
    throw invalidArgument(
      'scale',
      `${reference}: invalid replicas value ${count}: strconv.ParseUint: parsing ${JSON.stringify(count)}: invalid syntax`,
    )
  const service = await fetchService(cli.client(), reference)
  const { Mode } = service.Spec
  if (Mode?.Replicated === undefined && Mode?.ReplicatedJob === undefined)
    throw invalidArgument('scale', `${reference}: scale can only be used with replicated or replicated-job mode`)
  const mode =
    Mode.Replicated === undefined
      ? { ReplicatedJob: { ...Mode.ReplicatedJob, TotalCompletions: Number(count) } }
      : { Replicated: { Replicas: Number(count) } }
  await sendUpdate(cli, service, { ...service.Spec, Mode: mode })
  cli.stdout.write(`${reference} scaled to ${count}\n`)
  return service
}

const scale: CommandSpec = {
  name: 'scale',
  arguments: '<service=replicas...>',
  usage: 'SERVICE=REPLICAS [SERVICE=REPLICAS...]',
  optionsShown: false,
  help: 'Scale one or multiple replicated services',
  options: DETACHABLE,
  async run(cli, args, options) {
    const malformed = args.find((text) => !/^[^=]+=./.test(text))
    if (malformed !== undefined) {
      throw invalidArgument(
        'scale',
        `invalid scale specifier '${malformed}'.\nSee 'essaim service scale --help'.\n\n` +
          'Usage:  essaim service scale SERVICE=REPLICAS [SERVICE=REPLICAS...]\n\n' +
          'Scale one or multiple replicated services',
      )
    }
    let status = 0
    const scaled: ServiceObject[] = []
    for (const text of args) {
      try {
        scaled.push(await scaleOne(cli, text))
      } catch (error) {
        const [reference = ''] = text.split('=', 1)
        const message = messageOf(error)
        // eslint-disable-next-line essaim/no-text-decisions -- only avoids printing the name twice
        cli.stderr.write(`${message.startsWith(`${reference}: `) ? message : `${reference}: ${message}`}\n`)
        status = 1
      }
    }
    for (const service of scaled) await converge(cli, service.ID, options, service.Spec.Name)
    return status
  },
}

const service: GroupSpec = {
  name: 'service',
  help: 'Manage Swarm services',
  commands: [create, historyCommand, inspect, logsCommand, ls, ps, rm, rollback, scale, update, webhookCommand],
}

export default [service]
