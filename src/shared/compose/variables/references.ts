/** Finds the places at which a project's Compose files refer to variables. */
import { decodeText } from '../../base/text.ts'
import { listReferences, type EnvLine } from '../env-file.ts'
import { resolveFilePath } from '../files.ts'
import { formatPlace, listNames, listRequiredNames, type Path } from '../interpolate.ts'
import type { ComposeFile } from '../load.ts'
import { listDocuments } from '../places.ts'
import type { ComposePayload, ComposeProject, ComposeService } from '../schema.ts'

export interface Reference {
  readonly name: string
  readonly path: Path
  readonly hasDefault: boolean
}

const TEMPLATE_KEYS = /^(environment|command|entrypoint|healthcheck\.test)\b/

/** Returns whether the leader can give the text at this path new values, without the project. */
export function isTemplatePath([kind, , ...keys]: Path): boolean {
  if (kind === 'services') return TEMPLATE_KEYS.test(formatPlace(keys))
  return (kind === 'secrets' || kind === 'configs') && keys[0] === 'content'
}

/** How a variable gets a new value. */
export type VariableUse =
  /** The leader expands its template. */
  | 'template'
  /** A client converts the recorded files again. */
  | 'setting'
  /** Only in a deployment. */
  | 'fixed'
  /** The same, but converting the recorded files needs the earlier value. */
  | 'structure'

export function classifyUse(project: ComposeProject, path: Path): VariableUse {
  if (isTemplatePath(path)) return 'template'
  const [kind = '', name = '', ...keys] = path.map(String)
  const [key = ''] = keys[0] === 'pre_start' ? keys.slice(2) : keys
  if (kind === 'include' || kind === 'profiles') return 'structure'
  if (kind === 'secrets' || kind === 'configs') {
    if (key === 'external') return 'structure'
    return project[kind].get(name)?.external ? 'setting' : 'fixed'
  }
  if (kind !== 'services') return 'setting'
  if (key === 'build' || key === 'env_file') return 'fixed'
  if (key === 'platform' && project.services.get(name)?.build) return 'structure'
  return ['extends', 'profiles', 'label_file'].includes(key) ? 'structure' : 'setting'
}

/** Returns the texts of a service's label files, by their absolute paths. */
export function readLabelFiles(
  { directory }: ComposeFile,
  service: ComposeService,
): readonly (readonly [string, string])[] {
  const written = [service, ...(service.pre_start ?? [])].flatMap((each) => each.label_file ?? [])
  const paths = written.map((path) => resolveFilePath(directory, path))
  return paths.map((path) => [path, decodeText(directory.read(path) ?? new Uint8Array())])
}

function findInText(path: Path, text: string): readonly Reference[] {
  const required = new Set(listRequiredNames(text))
  return listNames(text).map((name) => ({ name, path, hasDefault: !required.has(name) }))
}

/** A name without a value takes the value of the variable with that name. */
function findInPairs(path: Path, pairs: ComposeService['environment'] = {}): readonly Reference[] {
  return Object.entries(pairs).flatMap(([name, value]) => (value === null ? { name, path, hasDefault: false } : []))
}

function findInPayload(path: Path, payload: ComposePayload | undefined): readonly Reference[] {
  const name = payload?.environment
  return name === undefined ? [] : [{ name, path, hasDefault: false }]
}

function findInService(file: ComposeFile, name: string, service: ComposeService): readonly Reference[] {
  const at = (key: string): Path => ['services', name, key]
  const { pre_start: steps = [], build } = service
  const buildSecrets = (build?.secrets ?? []).map(({ source }) => file.project.secrets.get(source))
  return [
    ...findInPairs(at('environment'), service.environment),
    ...steps.flatMap((step) => findInPairs(at('pre_start'), step.environment)),
    ...findInPairs(at('build'), build?.args),
    ...buildSecrets.flatMap((secret) => findInPayload(at('build'), secret)),
    ...readLabelFiles(file, service).flatMap(([, text]) => findInText(at('labels'), text)),
    ...(service.profiles ? [{ name: 'COMPOSE_PROFILES', path: ['profiles'], hasDefault: true }] : []),
  ]
}

/** References under a top-level `x-` key count where an alias uses it. */
export function findReferences(file: ComposeFile): readonly Reference[] {
  const templates = listDocuments(file.origins)
    .flatMap((each) => each.templates)
    .filter(({ path }) => !String(path[0]).startsWith('x-'))
  const { services, secrets, configs } = file.project
  return [
    ...templates.flatMap(({ path, text }) => findInText(path, text)),
    ...[...services].flatMap(([name, service]) => findInService(file, name, service)),
    ...[...secrets].flatMap(([key, secret]) => findInPayload(['secrets', key, 'content'], secret)),
    ...[...configs].flatMap(([key, config]) => findInPayload(['configs', key, 'content'], config)),
  ]
}

/** Adds the names from which these lines make the values of the given ones. */
export function withIndirectNames(names: Iterable<string>, lines: readonly EnvLine[]): ReadonlySet<string> {
  const linesByName = Map.groupBy(lines, ({ Name }) => Name)
  const all = new Set(names)
  // The loop also visits the names that it adds.
  for (const name of all) for (const other of linesByName.get(name)?.flatMap(listReferences) ?? []) all.add(other)
  return all
}
