/** Turns the OpenAPI file into Markdown pages, so that the site's search also finds routes and fields. */
import { parse } from 'yaml'
import { toAnchor } from './markdown.ts'

const LIMITS = [
  'format',
  'contentEncoding',
  'default',
  'minimum',
  'maximum',
  'minLength',
  'maxLength',
  'minItems',
  'maxItems',
  'pattern',
] as const

type ByName<T> = Readonly<Record<string, T>>

interface Schema extends Partial<Record<(typeof LIMITS)[number], unknown>> {
  readonly $ref?: string
  readonly type?: string | readonly string[]
  readonly description?: string
  readonly const?: unknown
  readonly enum?: readonly unknown[]
  readonly anyOf?: readonly Schema[]
  readonly items?: Schema
  readonly properties?: ByName<Schema>
  readonly required?: readonly string[]
  readonly additionalProperties?: Schema | boolean
}

interface Field {
  readonly name: string
  readonly required?: boolean | undefined
  readonly description?: string
  readonly schema: Schema
}

interface Body {
  readonly description?: string
  readonly content?: ByName<{ readonly schema?: Schema; readonly 'x-itemSchema'?: Schema }>
}

/** Has `content` instead of `schema` if its value is JSON. */
interface Parameter extends Omit<Field, 'schema'>, Body {
  readonly in: string
  readonly schema?: Schema
}

interface Operation {
  readonly tags: readonly [string]
  readonly description?: string
  readonly 'x-role': string
  readonly parameters?: readonly Parameter[]
  readonly requestBody?: Body
  readonly responses: ByName<Body>
}

interface Route extends Operation {
  /** For example `GET /alerts`. */
  readonly name: string
}

interface OpenApi {
  readonly info: { readonly description: string }
  readonly paths: ByName<ByName<Operation>>
  readonly components: { readonly schemas: ByName<Schema> }
}

/** Returns an overview, a page for each tag and a page of types, by their paths in the site. */
export function formatApiPages(yaml: string): ReadonlyMap<string, string> {
  const { info, paths, components } = parse(yaml) as OpenApi
  const routes = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ ...operation, name: `${method.toUpperCase()} ${path}` })),
  )
  const pages = new Map([['api/index.md', formatOverview(info.description, routes)]])
  for (const [tag, tagged] of Map.groupBy(routes, ({ tags }) => tags[0]))
    pages.set(`api/${tag}.md`, joinBlocks(`# /${tag}`, ...tagged.map(formatRoute)))
  const types = Object.entries(components.schemas).map(([name, schema]) => formatNamedType(name, schema))
  return pages.set('api/types.md', joinBlocks('# Types', ...types))
}

function formatOverview(description: string, routes: readonly Route[]): string {
  const rows = routes.map((route) => [`[${route.name}](${route.tags[0]}.md#${toAnchor(route.name)})`, route['x-role']])
  return joinBlocks(
    '# API reference',
    description,
    "Every route may respond with an [Error](types.md#error). [Engine API](../docs/reference/engine-api.md) covers Docker's routes.",
    'These pages are made from <a href="/openapi.yaml" download>openapi.yaml</a>.',
    formatTable(['Route', 'Role'], rows),
  )
}

function formatRoute(route: Route): string {
  const parameters = [...Map.groupBy(route.parameters ?? [], (parameter) => parameter.in)]
  const replies = Object.entries(route.responses).filter(([status]) => status !== 'default')
  return joinBlocks(
    `## ${route.name}`,
    route.description,
    `**Role:** ${route['x-role']}`,
    ...parameters.map(([place, fields]) => formatFields(`In the ${place}`, fields.flatMap(toFields))),
    route.requestBody && formatBody('Request', route.requestBody),
    ...replies.map(([status, body]) => formatBody(`Status ${status}`, body)),
  )
}

function toFields(parameter: Parameter): readonly Field[] {
  const schema = parameter.schema ?? { ...parameter.content?.['application/json']?.schema, format: 'json' }
  return [{ ...parameter, schema }, ...listFields(schema, parameter.name)]
}

function formatBody(title: string, { description = '', content = {} }: Body): string {
  const forms = Object.entries(content).map(([mediaType, { schema, 'x-itemSchema': item }]) => {
    const shown = item ?? schema
    if (shown === undefined) return `\`${mediaType}\``
    const type = item === undefined ? formatType(shown) : `stream of ${formatType(item)}`
    return joinBlocks(`\`${mediaType}\`: ${type}`, formatFields('Field', listFields(shown)))
  })
  return `**${title}:** ${description} ${joinBlocks(...forms)}`
}

function formatNamedType(name: string, schema: Schema): string {
  const type = schema.properties === undefined ? formatType(schema) : undefined
  return joinBlocks(`## ${name}`, schema.description, type, formatFields('Field', listFields(schema)))
}

/** Lists the fields of an object, and those of the unnamed objects in it, such as `Entries[].Time`. */
function listFields(schema: Schema, path = ''): readonly Field[] {
  const { anyOf, items, properties, additionalProperties, required } = schema
  if (anyOf !== undefined) return anyOf.flatMap((each) => listFields(each, path))
  if (items !== undefined) return listFields(items, `${path}[]`)
  if (properties === undefined)
    return typeof additionalProperties === 'object' ? listFields(additionalProperties, `${path}.*`) : []
  return Object.entries(properties).flatMap(([key, field]) => {
    const name = path === '' ? key : `${path}.${key}`
    return [{ name, schema: field, required: required?.includes(key) }, ...listFields(field, name)]
  })
}

function formatFields(title: string, fields: readonly Field[]): string | undefined {
  if (fields.length === 0) return undefined
  const rows = fields.map(({ name, schema, required, description }) => [
    required === true ? `\`${name}\`` : `\`${name}\` (optional)`,
    formatType(schema),
    description ?? schema.description ?? '',
  ])
  return formatTable([title, 'Type', 'Meaning'], rows)
}

function formatType(schema: Schema): string {
  const limits = LIMITS.filter((key) => key in schema).map((key) => `${key} ${formatValue(schema[key])}`)
  return [formatShape(schema), ...limits].join(', ')
}

function formatShape(schema: Schema): string {
  const name = schema.$ref?.split('/').at(-1)
  if (name !== undefined) return `[${name}](types.md#${toAnchor(name)})`
  if (schema.const !== undefined) return formatValue(schema.const)
  if (schema.enum !== undefined) return `one of ${schema.enum.map(formatValue).join(', ')}`
  if (schema.anyOf !== undefined) return schema.anyOf.map(formatType).join(' or ')
  if (schema.items !== undefined) return `list of ${formatType(schema.items)}`
  if (schema.properties !== undefined) return 'object'
  if (typeof schema.additionalProperties === 'object') return `map to ${formatType(schema.additionalProperties)}`
  return [schema.type ?? 'any value'].flat().join(' or ')
}

function formatValue(value: unknown): string {
  return `\`${JSON.stringify(value)}\``
}

function formatTable(titles: readonly string[], rows: readonly (readonly string[])[]): string {
  const toCell = (text: string): string => text.replaceAll('|', '\\|').replaceAll('\n', ' ')
  return [titles, titles.map(() => '---'), ...rows].map((row) => `| ${row.map(toCell).join(' | ')} |`).join('\n')
}

function joinBlocks(...blocks: readonly (string | undefined)[]): string {
  return blocks.filter((block) => block !== undefined).join('\n\n')
}
