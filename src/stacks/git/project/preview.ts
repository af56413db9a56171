/**
 * Turns a project into a preview, which shares nothing with the stack that the file was written for. Pure.
 *
 * This makes an ordinary file work. It protects only hosts and memory: the leader checks the result against the
 * preview's grants.
 */
import type { Mount } from '../../../shared/api-types/containers.ts'
import { PREVIEW_HOST } from '../../../shared/api-types/git.ts'
import type { ReleaseRequest, ReleaseService } from '../../../shared/api-types/releases.ts'
import type { ResourceRequirements, ServiceSpec } from '../../../shared/api-types/swarm.ts'
import { invalidArgument } from '../../../shared/base/errors.ts'
import { listContainers, type ComposePayload } from '../../../shared/compose/schema.ts'
import { containerOf, isJob } from '../../../shared/compose/specs.ts'
import { fitKey } from '../../../shared/releases/fit-name.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import type { ComposeFile, Variables } from '../../../shared/compose/load.ts'
import { given, mapValues, parseLabels, type Tree } from '../../../shared/compose/values.ts'
import { EXPENDABLE_SCORE } from '../../../shared/memory/index.ts'
import type { PreviewOrder } from './contract.ts'
import { labelsOf, PreviewHosts, sortAsInFile } from './hosts.ts'

interface Preview extends PreviewOrder {
  readonly stack: string
  /** The names of the services, in the order of the file. */
  readonly services: readonly string[]
}

const SCHEDULE_LABEL = /^(essaim\.schedule|swarm\.cronjob)(\.|$)/
const DROPPED_LABEL = /^(essaim\.(scale|schedule|update|backup|volume|http\.shared)|swarm\.cronjob)(\.|$)/
const NO_BACKUP = { 'essaim.backup': 'false' }
/** The first request waits for the first successful health check of each service. A deployer may ask for no less. */
const START_INTERVAL_NS = 500e6
/** As long as a slow first start may take in other stacks. */
const START_PERIOD_NS = 300e9

export const toPreviewVariables = (stack: string, { label, domain }: PreviewOrder): Variables => ({
  COMPOSE_PROJECT_NAME: stack,
  [PREVIEW_HOST]: new PreviewHosts(label, domain).first,
})

const HOST_REFERENCE = new RegExp(`\\$(\\{${PREVIEW_HOST}\\}|${PREVIEW_HOST}\\b)`, 'g')

/** Replaces `${PREVIEW_HOST}` in the previews' variables. Any other `$` may be part of a password. */
export function withPreviewHost(variables: Variables, { label, domain }: PreviewOrder): Variables {
  const { first } = new PreviewHosts(label, domain)
  return Object.fromEntries(
    Object.entries(variables).map(([key, value]) => [key, value.replaceAll(HOST_REFERENCE, first)]),
  )
}

/** Applies to the names of secrets and configs. */
const MAX_PAYLOAD_NAME_LENGTH = 64

/** A name that fits the stack may be too long for its preview. */
const toObjectName = (stack: string, key: string, maxLength?: number): string =>
  `${stack}_${fitKey(stack, key, maxLength)}`

/**
 * Gives the preview its own networks, volumes, secrets and configs, whatever their `name` and `external` say.
 *
 * @throws invalid-argument `compose-file` if the previews' variables lack the content of an external secret or config
 */
export function toPreviewFile(file: ComposeFile, stack: string, owner: string): ComposeFile {
  const { project } = file
  const toFiles = (kind: 'secrets' | 'configs'): ReadonlyMap<string, ComposePayload> => {
    const used = listContainers(project.services).flatMap((service) => service[kind] ?? [])
    return mapValues(project[kind], (value, key) => {
      const { name: _n, external: _e, driver: _d, driver_opts: _o, ...own } = value
      const name = toObjectName(stack, key, MAX_PAYLOAD_NAME_LENGTH)
      if (!value.external) return { ...own, name }
      if (Object.hasOwn(file.stackVariables, key) || used.every(({ source }) => source !== key))
        return { environment: key, name }
      const command = `essaim stack env set --previews ${owner} ${key}=VALUE`
      throw invalidArgument('compose-file', `${kind}.${key} is external, so previews need their own; run: ${command}`)
    })
  }
  const own = {
    networks: mapValues(project.networks, ({ internal }, key) => ({ name: toObjectName(stack, key), internal })),
    volumes: mapValues(project.volumes, () => ({})),
    secrets: toFiles('secrets'),
    configs: toFiles('configs'),
  }
  return { ...file, project: { ...project, ...own } }
}

/** @throws invalid-argument `compose-file` */
export function toPreviewRequest(whole: ReleaseRequest, preview: Preview): ReleaseRequest {
  // The templates in `Variables` come from the original file, and do not fit the rewritten services.
  const { Variables: _variables, ...request } = whole
  const fit = (name: string): string =>
    name.startsWith(`${preview.stack}_`) ? toObjectName(preview.stack, name.slice(preview.stack.length + 1)) : name
  const hosts = new PreviewHosts(preview.label, preview.domain, preview.otherLabels)
  const kept = sortAsInFile(request.Services, preview.services).filter((service) => !runsOnlyBySchedule(service))
  const directories = nameDirectories(preview.stack, kept)
  // A `container_name` keeps meaning the container of production.
  const Services = kept.map(({ DependsOn, PreStart, ContainerName: _, ...service }) => ({
    ...service,
    Spec: toPreviewSpec({ ...service.Spec, Name: fit(String(service.Spec['Name'])) }, preview, hosts, directories),
    ...(PreStart && { PreStart: PreStart.map((spec) => toPreviewSpec(spec, preview, hosts, directories)) }),
    ...(DependsOn && {
      DependsOn: DependsOn.filter(({ Service }) => kept.some(({ Spec }) => Spec['Name'] === Service)).map((each) => ({
        ...each,
        Service: fit(each.Service),
      })),
    }),
  }))
  return { ...request, Services }
}

const isStopped = ({ Mode }: ServiceSpec): boolean => Mode?.Replicated?.Replicas === 0

function runsOnlyBySchedule(service: ReleaseService): boolean {
  const spec: ServiceSpec = service.Spec
  const ends = isJob(spec) || isStopped(spec) || spec.TaskTemplate?.RestartPolicy?.Condition === 'none'
  return ends && Object.keys(labelsOf(service)).some((key) => SCHEDULE_LABEL.test(key))
}

function toPreviewSpec(
  spec: ServiceSpec,
  { stack, sleepMs, memoryBytes }: Preview,
  hosts: PreviewHosts,
  directories: DirectoryVolumes,
): Tree {
  const task = spec.TaskTemplate
  const { Ports, ...EndpointSpec } = spec.EndpointSpec ?? {}
  const container = containerOf(spec)
  const ports = (Ports ?? []).filter(({ Protocol }) => Protocol !== 'udp').map(({ TargetPort }) => Number(TargetPort))
  const labels = Object.entries(parseLabels(spec.Labels)).filter(([key]) => !DROPPED_LABEL.test(key))
  const sleeps = !isJob(spec) && !isStopped(spec)
  const sleep = { 'essaim.scale.min': '0', 'essaim.scale.quiet': `${sleepMs}ms`, 'essaim.scale.with-stack': 'true' }
  const Mounts = (container.Mounts ?? []).flatMap((mount) => toOwnMount(stack, mount, directories))
  // Fields that a health check lacks come from the image.
  const Healthcheck = {
    StartPeriod: START_PERIOD_NS,
    ...container.Healthcheck,
    StartInterval: START_INTERVAL_NS,
  }
  return {
    ...spec,
    Labels: {
      ...hosts.rewrite(spec.Name ?? '', Object.fromEntries(labels), ports),
      ...NO_BACKUP,
      ...(sleeps && sleep),
    },
    ...(sleeps && { Mode: { Replicated: { Replicas: 1 } } }),
    EndpointSpec,
    TaskTemplate: {
      ...task,
      Resources: toResources(task?.Resources?.Limits, memoryBytes),
      ContainerSpec: { ...container, Mounts, Healthcheck, OomScoreAdj: EXPENDABLE_SCORE },
    },
  } satisfies ServiceSpec
}

/** A preview reserves nothing, because production's tasks might then find no node. */
function toResources(limits: ResourceRequirements['Limits'], maxBytes: number): ResourceRequirements {
  const requestedBytes = Number(limits?.MemoryBytes)
  return { Limits: { ...limits, MemoryBytes: requestedBytes > 0 ? Math.min(requestedBytes, maxBytes) : maxBytes } }
}

/** The names of volumes, by the directory of the node for which each stands. */
type DirectoryVolumes = ReadonlyMap<string, string>

/** `/a-b` and `/a/b` have the same words, so the later one gets a number. */
function nameDirectories(stack: string, services: readonly ReleaseService[]): DirectoryVolumes {
  const specs = services.flatMap(({ Spec, PreStart = [] }) => [Spec, ...PreStart])
  const mounts = specs.flatMap((spec) => containerOf(spec).Mounts ?? [])
  const sources = new Set(
    mounts.flatMap(({ Type, Source, ReadOnly }) => (Type === 'bind' && ReadOnly !== true ? String(Source) : [])),
  )
  const groups = Map.groupBy(sources, (source) => `${stack}_host${source.replaceAll(/[^a-zA-Z\d]+/g, '-')}`)
  return new Map(
    [...groups].flatMap(([name, same]) =>
      same.map((source, at) => [source, at === 0 ? name : `${name}_${at + 1}`] as const),
    ),
  )
}

/** A writable directory of the node becomes an empty volume. A read-only one is left out. */
function toOwnMount(stack: string, mount: Mount, directories: DirectoryVolumes): readonly Mount[] {
  const { Type, Source, Target, ReadOnly, VolumeOptions } = mount
  const Labels = { [STACK_LABEL]: stack, ...NO_BACKUP }
  if (Type === 'volume' && Source) return [{ ...mount, VolumeOptions: { ...VolumeOptions, Labels } }]
  if (Type !== 'bind') return [mount]
  const name = directories.get(String(Source))
  return ReadOnly === true ? [] : [given({ Type: 'volume', Source: name, Target, VolumeOptions: { Labels } })]
}
