/** Finds the places at which a project's Compose files refer to variables. */
import { resolvePath } from '../../base/clean-path.ts'
import { listReferences, type EnvLine } from '../env-file.ts'
import { formatPlace, listNames, listRequiredNames, type Path } from '../interpolate.ts'
import type { ComposeFile } from '../load.ts'
import { listed, parsePairs } from '../merge.ts'
import { parseText, tree, type Tree } from '../values.ts'

export interface Reference {
  readonly name: string
  readonly path: Path
  readonly hasDefault: boolean
}

const TEMPLATE_KEYS = /^(environment|command|entrypoint|labels|deploy\.labels|healthcheck\.test)\b/

/** Returns whether the cluster can give the text at this path new values, without the project. */
export function isTemplatePath([kind, , ...keys]: Path): boolean {
  if (kind === 'services') return TEMPLATE_KEYS.test(formatPlace(keys))
  return (kind === 'secrets' || kind === 'configs') && keys[0] === 'content'
}

function findInText(path: Path, text: string): readonly Reference[] {
  const required = new Set(listRequiredNames(text))
  return listNames(text).map((name) => ({ name, path, hasDefault: !required.has(name) }))
}

/** A name without a value takes that of the variable. */
function findInPairs(path: Path, pairs: unknown): readonly Reference[] {
  return Object.entries(parsePairs(pairs)).flatMap(([name, value]) =>
    value === null ? { name, path, hasDefault: false } : [],
  )
}

function findInPayload(path: Path, payload: unknown): readonly Reference[] {
  const name = parseText(tree(payload)['environment'])
  return name === undefined ? [] : [{ name, path, hasDefault: false }]
}

function findInService({ tree: whole, folder }: ComposeFile, name: string, service: Tree): readonly Reference[] {
  const at = (key: string): Path => ['services', name, key]
  const build = tree(service['build'])
  const buildSecrets = listed(build['secrets']).map((entry) => String(tree(entry)['source'] ?? entry))
  const labelFiles = listed(service['label_file']).flatMap(
    (path) => folder.read(resolvePath(folder.workingDir, String(path))) ?? [],
  )
  return [
    ...findInPairs(at('environment'), service['environment']),
    ...listed(service['pre_start']).flatMap((step) => findInPairs(at('pre_start'), tree(step)['environment'])),
    ...findInPairs(at('build'), build['args']),
    ...buildSecrets.flatMap((key) => findInPayload(at('build'), tree(whole['secrets'])[key])),
    ...labelFiles.flatMap((content) => findInText(at('label_file'), new TextDecoder().decode(content))),
    ...(service['profiles'] ? [{ name: 'COMPOSE_PROFILES', path: ['profiles'], hasDefault: true }] : []),
  ]
}

/** Those of a top-level `x-` key count where an alias uses it. */
export function findReferences(file: ComposeFile): readonly Reference[] {
  const documents = new Set(file.origins.map(({ document }) => document))
  const templates = [...documents]
    .flatMap((each) => each.templates)
    .filter(({ path }) => !String(path[0]).startsWith('x-'))
  const entriesOf = (kind: string) => Object.entries(tree(file.tree[kind]))
  return [
    ...templates.flatMap(({ path, text }) => findInText(path, text)),
    ...entriesOf('services').flatMap(([name, service]) => findInService(file, name, tree(service))),
    ...['secrets', 'configs'].flatMap((kind) =>
      entriesOf(kind).flatMap(([key, payload]) => findInPayload([kind, key, 'content'], payload)),
    ),
  ]
}

/** Adds the names from which these lines make the values of the given ones. */
export function withIndirectNames(names: Iterable<string>, lines: readonly EnvLine[]): ReadonlySet<string> {
  const linesByName = Map.groupBy(lines, ({ Name }) => Name)
  const all = new Set(names)
  // The loop also visits what it adds.
  for (const name of all) for (const other of linesByName.get(name)?.flatMap(listReferences) ?? []) all.add(other)
  return all
}
