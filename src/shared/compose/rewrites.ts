/** Rewrites the keys that only Docker Compose understands, or that it reads differently, to keys that Swarm has. */
import { splitCommand } from './commands.ts'
import type { Conversion } from './conversion.ts'
import { parseEnvFile } from './env-file.ts'
import { readText } from './files.ts'
import { applyTriggers } from './jobs.ts'
import type { ComposeFile } from './load.ts'
import type { ComposeDeploy, ComposeService } from './schema.ts'
import { isSame } from './values.ts'
import { getOrCreate } from './maps.ts'

/** Returns the keys of the service to replace, or undefined if the service does not use the feature. */
export type Rewrite = (service: ComposeService, name: string, conversion: Conversion) => ComposeService | undefined

export function applyRewrites(
  rewrites: readonly Rewrite[],
  conversion: Conversion,
  name: string,
  written: ComposeService,
): ComposeService {
  return rewrites.reduce((service, rewrite) => ({ ...service, ...rewrite(service, name, conversion) }), written)
}

export const withDeploy = (service: ComposeService, keys: ComposeDeploy): ComposeService => ({
  deploy: { ...service.deploy, ...keys },
})

const RESTART_CONDITIONS = new Map([
  ['always', 'any'],
  ['unless-stopped', 'any'],
  ['no', 'none'],
])

/** Compose also accepts the values of `restart` as the condition of a restart policy. */
const restartCondition: Rewrite = (service) => {
  const policy = service.deploy?.restart_policy
  const condition = RESTART_CONDITIONS.get(policy?.condition ?? '')
  return condition === undefined ? undefined : withDeploy(service, { restart_policy: { ...policy, condition } })
}

const knownAwaited = new WeakMap<Conversion['services'], ReadonlySet<string>>()

/** Returns the services for whose end another one waits. */
function findAwaited(services: Conversion['services']): ReadonlySet<string> {
  return getOrCreate(knownAwaited, services, () => {
    const dependencies = [...services.values()].flatMap((service) => [...(service.depends_on ?? [])])
    const awaited = dependencies.filter(([, { condition }]) => condition === 'service_completed_successfully')
    return new Set(awaited.map(([name]) => name))
  })
}

/** A service that ends, and for whose end another one waits, is a job. A migration is the usual case. */
const job: Rewrite = (service, name, { services }) => {
  const { mode, restart_policy: policy } = service.deploy ?? {}
  const restart = policy ? (policy.condition ?? 'any') : (service.restart ?? 'no')
  const endsAfterSuccess = /^(no|none|on-failure.*)$/.test(restart)
  if (!findAwaited(services).has(name) || mode !== undefined || !endsAfterSuccess) return undefined
  const once = restart === 'no' && { restart_policy: { condition: 'none' } }
  return {
    ...withDeploy(service, { mode: 'replicated-job', ...once }),
    ...(once && { restart: undefined }),
    // The image's check is for its server. Unlike Compose, a cluster would stop the job as unhealthy.
    healthcheck: service.healthcheck ?? { disable: true },
  }
}

/**
 * A service with a schedule can only be a job. If it already runs as a server, it is refused later, because its mode
 * would change.
 */
const scheduledJob: Rewrite = (service) => {
  const { mode, labels } = service.deploy ?? {}
  if (mode !== undefined || labels?.['essaim.schedule'] === undefined) return undefined
  return {
    ...withDeploy(service, { mode: 'replicated-job' }),
    healthcheck: service.healthcheck ?? { disable: true },
  }
}

const words =
  (key: 'command' | 'entrypoint'): Rewrite =>
  (service, name, { warn, running }) => {
    const text = service[key]
    if (typeof text !== 'string') return undefined
    const { words: cutWords, isCut } = splitCommand(text, `services.${name}.${key}`)
    if (!isCut) return undefined
    const { Command, Args } = running.get(name)?.container ?? {}
    const runsThem = isSame(cutWords, Command) || isSame(cutWords, Args)
    warn(`services.${name}.${key}`, 'no shell runs it, so ; & | < and > do not work; write sh -c "…"', runsThem)
    return { [key]: cutWords }
  }

/**
 * A service has no empty entrypoint. But an entrypoint replaces the image's entrypoint, so the command can take its
 * place.
 */
const emptyEntrypoint: Rewrite = ({ entrypoint, command }, name, { refuse }) => {
  if (entrypoint === undefined || entrypoint.length > 0) return undefined
  if (command === undefined || command.length === 0)
    refuse(`services.${name}.entrypoint`, 'is empty, so add the command to run under command')
  return { entrypoint: command, command: undefined }
}

/** Returns the labels of `label_file`, and over them those of `labels`. @throws invalid-argument `compose-file` */
export function readLabels(
  { directory, environment }: ComposeFile,
  place: string,
  { label_file: paths = [], labels }: ComposeService,
): Readonly<Record<string, string>> {
  const fromFiles = paths.flatMap((path) =>
    Object.entries(parseEnvFile(readText(directory, path, `${place}.label_file`), path, environment)),
  )
  return { ...Object.fromEntries(fromFiles), ...labels }
}

const labelFiles: Rewrite = (service, name, { file }) =>
  service.label_file && { labels: readLabels(file, `services.${name}`, service) }

/** Nodes report their architecture by the kernel's name. */
const MACHINES: Readonly<Record<string, string>> = { amd64: 'x86_64', arm64: 'aarch64' }

/** Nodes emulate no other architecture, so a platform selects nodes. */
const platform: Rewrite = (service) => {
  const architecture = service.platform?.split('/')[1]
  if (architecture === undefined) return undefined
  const placement = service.deploy?.placement
  const constraint = `node.platform.arch == ${MACHINES[architecture] ?? architecture}`
  const constraints = [...(placement?.constraints ?? []), constraint]
  return withDeploy(service, { placement: { ...placement, constraints } })
}

/** For the keys that a step of `pre_start` sets itself. */
export const STEP_REWRITES: readonly Rewrite[] = [words('command'), words('entrypoint')]
/** For a step together with the keys that it inherits. */
export const MERGED_STEP_REWRITES: readonly Rewrite[] = [emptyEntrypoint, labelFiles, platform]

/** In this order: a command is split before it becomes the entrypoint. */
export const SERVICE_REWRITES: readonly Rewrite[] = [
  applyTriggers,
  restartCondition,
  job,
  scheduledJob,
  words('command'),
  words('entrypoint'),
  emptyEntrypoint,
  labelFiles,
  platform,
]
