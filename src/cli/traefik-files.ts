/**
 * Reads Traefik's configuration from its files, and from the service that runs it. The result has one key for each
 * value, as in Traefik's labels: `http.routers.blog.rule`. The managers decide what the keys mean.
 */
import { parse as parseToml } from 'smol-toml'
import { parse as parseYaml } from 'yaml'
import { invalidArgument, messageOf } from '../shared/base/errors.ts'
import { toWords } from '../shared/compose/commands.ts'
import { readText } from '../shared/compose/files.ts'
import type { Environment } from '../shared/compose/interpolate.ts'
import { loadComposeFiles, withMemory, type ComposeLoadOptions } from '../shared/compose/load.ts'
import { isRecord } from '../shared/compose/shapes.ts'
import { parseLabels, parseText } from '../shared/compose/values.ts'
import { hasInvalidBytes } from '../shared/base/text.ts'
import { currentDirectory, toComposePath } from './stack/directory.ts'

export type Values = Readonly<Record<string, string>>
type Entry = readonly [key: string, value: string]

/** The service or container that runs Traefik. */
export interface TraefikService {
  readonly image: string
  readonly command: readonly string[]
  readonly environment: Values
  readonly labels: Values
}

const badFile = (file: string, why: string): Error => invalidArgument('traefik-file', `cannot import ${file}: ${why}`)

/**
 * Reads static or dynamic configurations in YAML or TOML, and stack files with a Traefik service. The stack files are
 * merged, as for a deployment.
 *
 * @param environment the variables for stack files
 * @throws invalid-argument `traefik-file` or `compose-file`
 */
export function readTraefikFiles(files: readonly string[], environment: Environment): Values {
  const directory = withMemory(currentDirectory())
  const stackFiles: string[] = []
  const parts: Values[] = []
  for (const file of files) {
    const text = readText(directory, toComposePath(file))
    if (/^(services|include):/m.test(text) || 'services' in parseFile(file, text)) stackFiles.push(file)
    else parts.push(readTraefikText(file, text))
  }
  if (stackFiles.length > 0) parts.push(readStackFiles(stackFiles, { directory, environment }))
  return combine(files.join(' and '), parts.flatMap(Object.entries<string>))
}

function readStackFiles(files: readonly string[], options: ComposeLoadOptions): Values {
  const paths = files.map((file) => toComposePath(file))
  const { project } = loadComposeFiles(paths, options)
  const services = [...project.services.values()]
  const [service, other] = services.filter(({ image }) => /(^|\/)traefik(:|@|$)/.test(image ?? ''))
  if (service === undefined || other !== undefined)
    throw badFile(files.join(' and '), 'it must have one service with the image traefik')
  const { image, command, environment: variables, labels, deploy } = service
  return readTraefikService({
    image: image ?? '',
    command: toWords(command, 'the command of Traefik') ?? [],
    environment: parseLabels(variables),
    labels: { ...labels, ...deploy?.labels },
  })
}

/**
 * Reads a static or dynamic configuration.
 *
 * @param file its name decides between TOML and YAML
 * @throws invalid-argument `traefik-file` if the text is malformed or has conflicting values
 */
export const readTraefikText = (file: string, text: string): Values => combine(file, flatten(parseFile(file, text), ''))

function parseFile(file: string, text: string): Readonly<Record<string, unknown>> {
  try {
    // A template in the default rule is not run when the file is read.
    if (text.split('\n').some((line) => /^(?!\s*#|.*defaultRule).*\{\{/i.test(line)))
      throw new Error('it has Go templates ("{{"); replace them with their values')
    if (hasInvalidBytes(text.replaceAll(/(^|\s)#.*/g, ''))) throw new Error('it is not UTF-8; save it as UTF-8')
    // The schema "failsafe" keeps every value as it is written: `1.0` does not become 1.
    const content: unknown = file.endsWith('.toml')
      ? parseToml(text)
      : parseYaml(text, { schema: 'failsafe', merge: true, logLevel: 'error' })
    if (content === null || isRecord(content)) return content ?? {}
    throw new Error('it has no sections such as "http" or "entryPoints"; the name of a TOML file must end with .toml')
  } catch (error) {
    // The further lines quote the file, which may have passwords.
    throw badFile(file, messageOf(error).replace(/:?\n.*/s, ''))
  }
}

function flatten(value: unknown, key: string): readonly Entry[] {
  if (Array.isArray(value)) {
    const isPlain = value.every((each) => typeof each !== 'object' && !String(each).includes(','))
    return isPlain ? [[key, value.join()]] : value.flatMap((each, at) => flatten(each, `${key}[${at}]`))
  }
  if (!isRecord(value)) return [[key, parseText(value) ?? '']]
  // An empty section turns a feature on: `tls: {}`.
  if (Object.keys(value).length === 0) return key === '' || HOLDS_ITEMS.test(key) ? [] : [[key, 'true']]
  return Object.entries(value).flatMap(([name, each]) => {
    const part = HOLDS_ITEMS.test(key) ? name.replaceAll('.', '%2e') : name
    if (each === '' && HOLDS_ITEMS.test(`${key}.${part}`)) return []
    return flatten(each, (key === '' ? part : `${key}.${part}`).toLowerCase())
  })
}

/** Sections whose keys are names that the user has chosen. */
const HOLDS_ITEMS = /^(http\.(routers|services|middlewares|serverstransports)|tls\.options|entrypoints)$/i

/**
 * Reads the flags, the variables and the middlewares of Traefik's own service. Other services use these middlewares, so
 * they must outlive it. Its routers lead to Traefik itself, and are left out.
 */
export function readTraefikService({ image, command, environment, labels }: TraefikService): Values {
  const variables = Object.entries(environment)
    .filter(([name]) => name.startsWith('TRAEFIK_'))
    .map(([name, value]): Entry => [name.slice('TRAEFIK_'.length).replaceAll('_', '.'), value])
  const flags = command.flatMap((word, at): Entry[] => {
    const [, key, value] = /^--([^=]+)(?:=(.*))?$/s.exec(word) ?? []
    const next = command[at + 1]
    return key === undefined ? [] : [[key, value ?? (next === undefined || next.startsWith('-') ? 'true' : next)]]
  })
  const values = new Map<string, string>(/traefik:v?2\b/.test(image) ? [['core.defaultrulesyntax', 'v2']] : [])
  const middlewares = Object.entries(labels).flatMap(([key, value]): Entry[] => {
    const [, name, rest = ''] = /^traefik\.http\.middlewares\.([^.]+)(.*)/is.exec(key) ?? []
    // The provider keeps them apart from the middlewares of the files, which may have the same names.
    return name === undefined ? [] : [[`http.middlewares.${name}@docker${rest}`, value]]
  })
  for (const [name, value] of [...variables, ...flags, ...middlewares]) {
    const key = name.toLowerCase()
    // Traefik adds up the values of a repeated flag, if it is a list.
    const earlier = /\.(middlewares|trustedips)$/.test(key) ? values.get(key) : undefined
    values.set(key, earlier === undefined ? value : `${earlier},${value}`)
  }
  return Object.fromEntries(values)
}

/** Joins keys. @throws invalid-argument `traefik-file` if a key has two values, because either may be the wrong one */
export function combine(files: string, entries: readonly Entry[]): Values {
  const values = new Map<string, string>()
  for (const [key, value] of entries) {
    if ((values.get(key) ?? value) !== value) throw badFile(files, `${key} has two different values`)
    values.set(key, value)
  }
  return Object.fromEntries(values)
}
