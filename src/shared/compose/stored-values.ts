/**
 * Limits the variables of a delegated stack, which another deployer may have set. They may not choose a file, a
 * variable or an image repository of the caller, unless the caller's own variables give the same result.
 */
import type { ServiceSpec } from '../api-types/swarm.ts'
import { hasCode, invalidArgument } from '../base/errors.ts'
import { canonical, repositoryOf } from '../syntax/image-reference.ts'
import type { ComposeDocument } from './document.ts'
import { formatPlace, interpolate, listNames, valueOf, type Environment, type Path } from './interpolate.ts'
import { PATCH_KEY } from './spec-patch.ts'
import { isEnabled } from './profiles.ts'
import { listImages } from './specs.ts'
import { parseList, tree, type Tree } from './values.ts'

export interface Delegation {
  /** The repositories of the images that the stack runs. Its variables may name these. */
  readonly repositories: readonly string[]
}

export interface Environments {
  /** With the stack's variables. */
  readonly environment: Environment
  /** Only the caller's shell and `.env`. */
  readonly own: Environment
}

/** Stands for a required variable that only the stack has. It is a valid tag, so an image keeps its name. */
export const ANY_VALUE = '0'

/** Returns undefined if a required variable has no value. */
export function unlessRequired<T>(expand: () => T): T | undefined {
  try {
    return expand()
  } catch (error) {
    if (hasCode(error, 'interpolation')) return undefined
    throw error
  }
}

const toRepository = (image: string): string => canonical(repositoryOf(image))

/** @param specs the stack's services, as the Engine API has them */
export function toDelegation(specs: readonly ServiceSpec[]): Delegation {
  return { repositories: listImages(specs).map(toRepository) }
}

/**
 * Checks a Compose file before the files that it names are read.
 * @returns the values that the stack has chosen, for the check of builds
 * @throws invalid-argument `stored-value`
 */
export function checkStoredValues(
  { templates, where }: ComposeDocument,
  { environment, own }: Environments,
  { repositories }: Delegation,
): readonly string[] {
  const stored = Object.keys(environment).filter((name) => valueOf(environment, name) !== valueOf(own, name))
  const filled = { ...Object.fromEntries(stored.map((name) => [name, ANY_VALUE])), ...own }
  const chosen = templates.flatMap(({ path, text, value }) => {
    const expand = (variables: Environment) => unlessRequired(() => interpolate(text, variables, ''))
    if (expand(own) === expand(environment)) return []
    const use = findUse(path, value, expand(own) ?? expand(filled) ?? '', repositories)
    if (use === undefined) return [value, value.replace(/^[^=]*=/, '')]
    const names = listNames(text).filter((name) => stored.includes(name))
    throw refuseStoredValue(`${where(path)}: ${formatPlace(path)}`, use, [...new Set(names)].join(' and '))
  })
  return [...chosen, ...stored.flatMap((name) => valueOf(environment, name) ?? [])]
}

/**
 * Refuses a service that only the stack's `COMPOSE_PROFILES` enables. It may be meant for the caller's own machine.
 * @throws invalid-argument `stored-value`
 */
export function checkStoredProfiles(project: Tree, { environment, own }: Environments): void {
  for (const [name, service] of Object.entries(tree(project['services']))) {
    const profiles = parseList(tree(service)['profiles'])
    if (isEnabled({ profiles }, environment) && !isEnabled({ profiles }, own))
      throw refuseStoredValue(`services.${name}.profiles`, 'one of your services', 'COMPOSE_PROFILES')
  }
}

/** @param use completes "would choose …" */
export function refuseStoredValue(place: string, use: string, names: string): Error {
  const problem = `a variable of the stack would choose ${use}, but the stack is delegated`
  const advice = `check it with "essaim stack env ls --values", and give ${names} the same value in your shell or .env`
  return invalidArgument('stored-value', `${place}: ${problem}; ${advice}`)
}

const FILE_KEY = /^(extends|env_file|label_file|build$|build\.(context|dockerfile|additional_contexts|secrets|ssh))/
/** An entry of such a list without `=` gets the caller's variable of that name. */
const VARIABLE_LIST = /^(environment|build\.args)$/
const RETENTION_LABEL = /essaim\.backup\.(keep|schedule)/
const IMAGE_KEY = new RegExp(`^(image|${PATCH_KEY}\\..*(Image|Source))$`, 'i')

/** Returns what a value takes from the caller if it differs from the expected one, or undefined if that is harmless. */
function findUse(path: Path, value: string, expected: string, repositories: readonly string[]): string | undefined {
  const [section, , ...rest] = path
  // A key of a step is as dangerous as the same key of its service.
  const inContainer = rest[0] === 'pre_start' ? rest.slice(1) : rest
  const key = inContainer.filter((each) => typeof each === 'string').join('.')
  const isPayload = section === 'secrets' || section === 'configs'
  if (section === 'include' || (isPayload && key === 'file')) return 'one of your files'
  if (isPayload && key === 'environment') return 'one of your variables'
  if (section !== 'services') return undefined
  if (key === 'secrets' || key === 'secrets.source') return 'one of your secrets'
  if (key === 'configs' || key === 'configs.source') return 'one of your configs'
  if (key === 'profiles') return 'one of your services'
  if (RETENTION_LABEL.test(key) || RETENTION_LABEL.test(value)) return 'how long backups are kept'
  if (FILE_KEY.test(key) || isProjectMount(key, value)) return 'one of your files'
  if (VARIABLE_LIST.test(key) && !value.includes('=')) return 'one of your variables'
  if (!IMAGE_KEY.test(key) || [toRepository(expected), ...repositories].includes(toRepository(value))) return undefined
  return "an image's name"
}

function isProjectMount(key: string, value: string): boolean {
  // In the short form, a source without a dot, tilde or slash is the name of a volume.
  if (key === 'volumes') return !value.startsWith('/') && /^[.~]|^[^:]*[/\\]|^\w:[/\\].*:/.test(value)
  return key.startsWith('volumes.') && key !== 'volumes.target' && !(key === 'volumes.source' && value.startsWith('/'))
}
