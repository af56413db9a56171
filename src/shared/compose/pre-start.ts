/**
 * Converts the steps of `pre_start` to jobs. A step inherits all container keys of its service, and its own keys are
 * merged over these like those of a later file. Follows compose-spec, 05-services.md.
 */
import { fitKey } from '../releases/fit-name.ts'
import { isSameImage } from '../syntax/image-reference.ts'
import { toWords } from './commands.ts'
import type { Conversion } from './conversion.ts'
import { mergeLists } from './merge.ts'
import { networksOf } from './names.ts'
import { cleanTarget } from './project-mounts.ts'
import { applyRewrites, MERGED_STEP_REWRITES, STEP_REWRITES } from './rewrites.ts'
import { CONTAINER_KEYS, type ComposeContainer, type ComposeDeploy, type ComposeService } from './schema.ts'
import { isRecord } from './shapes.ts'
import { isSame, mapValues } from './values.ts'
import { checkVolumes } from './volume-checks.ts'

/** The service whose steps are converted. */
interface Owner {
  readonly name: string
  /** As it is in the file. */
  readonly written: ComposeService
  /** After all rewrites, with the image and the volumes that it gets in the release. */
  readonly service: ComposeService
}

/** Returns each step as a service, by its name. Records its refusals and warnings in the conversion. */
export function toSteps(conversion: Conversion, owner: Owner): readonly (readonly [string, ComposeService])[] {
  return (owner.written.pre_start ?? []).map((written, index) => {
    // Checks and rewrites report at `services.NAME`, so this name leads to the step's own lines.
    const nameInFile = `${owner.name}.pre_start[${index}]`
    checkStep(conversion, `services.${nameInFile}`, written, owner)
    checkVolumes(conversion, nameInFile, written)
    const step = applyRewrites(STEP_REWRITES, conversion, nameInFile, written)
    const job = applyRewrites(MERGED_STEP_REWRITES, conversion, nameInFile, toJob(step, owner))
    return [fitKey(conversion.stack, `${owner.name}-pre-start-${index + 1}`), job]
  })
}

/** A release ships files, and ties host directories to a node, for a service together with all its steps. */
function checkStep({ refuse }: Conversion, place: string, step: ComposeContainer, { written }: Owner): void {
  const binds = (written.volumes ?? []).filter(({ type }) => type === 'bind')
  const boundTargets = binds.map(({ target }) => cleanTarget(target))
  for (const [index, { type, target }] of (step.volumes ?? []).entries()) {
    if (type === 'bind' || boundTargets.includes(cleanTarget(target)))
      refuse(
        `${place}.volumes[${index}]`,
        "a step has exactly its service's bind mounts; move this line to the service",
      )
  }
  if (step.network_mode && step.network_mode !== written.network_mode)
    refuse(`${place}.network_mode`, "a step has its service's network mode; remove this key")
}

/** Returns a value that the step sets, unless it only repeats the service's, as `docker compose config` writes it. */
function ownValue<Key extends keyof ComposeContainer>(
  key: Key,
  step: ComposeContainer,
  { written }: Owner,
): ComposeContainer[Key] {
  return isSame(step[key], written[key]) ? undefined : step[key]
}

function toJob(step: ComposeContainer, owner: Owner): ComposeService {
  const { written, service } = owner
  const hasOwnImage = Boolean(step.image) && !isSameImage(step.image, written.image)
  const merged = mergeContainers({ ...written, volumes: service.volumes, networks: networksOf(service) }, step)
  const serviceAliases = [...networksOf(service).values()].flatMap(({ aliases = [] }) => aliases)
  const sharedGpus = service.gpus?.filter(({ count = 'all' }) => count === 'all' || count === '-1')
  return {
    ...merged,
    image: hasOwnImage ? step.image : service.image,
    // Unlike other lists, commands are not joined.
    entrypoint: toWords(step.entrypoint ?? written.entrypoint, `services.${owner.name}.entrypoint`),
    command: toWords(step.command ?? written.command, `services.${owner.name}.command`),
    // The service's old tasks still run. So a step must neither answer to their names, nor wait for what they reserve.
    hostname: ownValue('hostname', step, owner),
    networks: mapValues(networksOf(merged), (settings) => ({
      ...settings,
      aliases: settings.aliases?.filter((alias) => !serviceAliases.includes(alias)),
    })),
    mem_reservation: ownValue('mem_reservation', step, owner),
    gpus: ownValue('gpus', step, owner) ?? sharedGpus,
    healthcheck: { disable: true },
    deploy: toDeploy(step, owner),
  }
}

function toDeploy(step: ComposeContainer, owner: Owner): ComposeDeploy {
  const { placement, resources } = owner.written.deploy ?? {}
  const limits = {
    cpus: ownValue('cpus', step, owner) ?? resources?.limits?.cpus,
    memory: ownValue('mem_limit', step, owner) ?? resources?.limits?.memory,
    pids: ownValue('pids_limit', step, owner) ?? resources?.limits?.pids,
  }
  return {
    mode: 'replicated-job',
    restart_policy: { condition: 'none' },
    placement: { constraints: placement?.constraints },
    resources: { limits },
  }
}

/** Merges the container keys, and drops all others. */
export function mergeContainers(service: ComposeContainer, step: ComposeContainer): ComposeContainer {
  const keys = Object.keys(CONTAINER_KEYS) as readonly (keyof ComposeContainer)[]
  const merged: ComposeContainer = Object.fromEntries(
    keys.map((key) => [key, mergeValues(key, service[key], step[key])]),
  )
  // The options of one log driver mean nothing to another.
  const drivers = new Set([service, step].flatMap(({ logging }) => logging?.driver ?? []))
  return drivers.size > 1 ? { ...merged, logging: step.logging } : merged
}

/** Both values are normalised, so they have the same form. @param key empty below the container's own keys */
function mergeValues(key: string, inherited: unknown, own: unknown): unknown {
  if (own === undefined) return inherited
  if (Array.isArray(inherited) && Array.isArray(own)) return mergeLists(key, inherited, own)
  if (inherited instanceof Map && own instanceof Map) return mergeEntries(inherited, own)
  if (isRecord(inherited) && isRecord(own))
    return Object.fromEntries(mergeEntries(Object.entries(inherited), Object.entries(own)))
  return own
}

type Entries = Iterable<readonly [string, unknown]>

function mergeEntries(inherited: Entries, own: Entries): ReadonlyMap<string, unknown> {
  const merged = new Map(inherited)
  for (const [name, value] of own) merged.set(name, mergeValues('', merged.get(name), value))
  return merged
}
