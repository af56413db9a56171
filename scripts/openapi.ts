/**
 * Writes docs/reference/openapi.yaml from the declarations of routes. With `--check`, fails if the file is out of date.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { stringify } from 'yaml'
import * as z from 'zod/mini'
import packageJson from '../package.json' with { type: 'json' }
import { NEWEST_API_VERSION } from '../src/api/router.ts'
import { splitRoute, type RouteName } from '../src/shared/api-types/route-names.ts'
import { loadDocumentedRoutes, type DocumentedRoute } from './documented-routes.ts'

type JsonSchema = z.core.JSONSchema.BaseSchema
/** A field with a default is optional in the `input` of a request, and present in the `output` of a reply. */
type Direction = 'input' | 'output'

const FILE = join(import.meta.dirname, '../docs/reference/openapi.yaml')
const HEADER = '# Written by "npm run generate" from src/shared/api-types/routes. Do not edit it by hand.\n'
const DESCRIPTION = `The routes that Essaim adds to the Docker Engine API. Call them on a manager:

    curl --unix-socket /run/essaim.sock http://essaim/status

Clients of essaimd's socket are admins. On the port for users (2376), a client shows its certificate, and needs the route's role (\`x-role\`) or a higher one: viewer, deployer, admin.

In a request's body, names are case-insensitive, and a field that is null counts as absent. Later versions may add fields to replies, and values to their enums.
`
const ERROR = z.object({ message: z.string() }).register(z.globalRegistry, { id: 'Error' })

/** The schemas that have names. `toSchema` adds those that it meets. */
const components = new Map<string, unknown>()

function toSchema(schema: z.core.$ZodType, io: Direction): JsonSchema {
  // In a list, the schema itself also becomes a reference if it has a name.
  const converted = z.toJSONSchema(z.array(schema), { io, override: simplify })
  const text = JSON.stringify(converted).replaceAll('#/$defs/', '#/components/schemas/')
  const { items, $defs = {} } = JSON.parse(text) as JsonSchema
  // The form for requests demands less, so it also describes replies.
  for (const [name, definition] of Object.entries($defs))
    if (io === 'input' || !components.has(name)) components.set(name, definition)
  return items as JsonSchema
}

/** Leaves out what tells a reader nothing, and what would forbid the fields of later versions. */
function simplify({ zodSchema, jsonSchema }: { zodSchema: z.core.$ZodTypes; jsonSchema: JsonSchema }): void {
  const { def } = zodSchema._zod
  if (def.type === 'object' && def.catchall === undefined) delete jsonSchema.additionalProperties
  if (def.type === 'record' && def.keyType._zod.def.type === 'string') delete jsonSchema.propertyNames
  if (jsonSchema.minimum === Number.MIN_SAFE_INTEGER) delete jsonSchema.minimum
  if (jsonSchema.maximum === Number.MAX_SAFE_INTEGER) delete jsonSchema.maximum
  if (jsonSchema.format !== undefined) delete jsonSchema.pattern
  if (jsonSchema.type === 'integer') jsonSchema.format = 'int64'
}

const asJson = (schema: JsonSchema): object => ({ 'application/json': { schema } })
const asBytes = (type: string): object => ({ [type]: { schema: { type: 'string', format: 'binary' } } })

function toParameter(place: 'path' | 'query', name: string, field: z.core.$ZodType): object {
  const { description, ...schema } = toSchema(field, 'input')
  const isRequired = !z.safeParse(field, undefined).success
  const form = schema.type === 'object' ? { content: asJson(schema) } : { schema }
  return { name, in: place, description, ...(isRequired && { required: true }), ...form }
}

function listParameters(path: string, { params, query }: DocumentedRoute): readonly object[] {
  const declared = new Map(Object.entries<z.core.$ZodType>(params?.shape ?? {}))
  const inPath = path.match(/(?<=\{)\w+/g) ?? []
  return [
    ...inPath.map((name) => toParameter('path', name, declared.get(name) ?? z.string())),
    ...Object.entries<z.core.$ZodType>(query?.shape ?? {}).map(([name, field]) => toParameter('query', name, field)),
  ]
}

function toRequestBody({ body, upload }: DocumentedRoute): object | undefined {
  if (body !== undefined) return { required: true, content: asJson(toSchema(body, 'input')) }
  return upload === undefined ? undefined : { required: true, content: asBytes(upload) }
}

function toSuccess({ reply, lines, download }: DocumentedRoute): object {
  if (reply !== undefined) return { description: 'Success.', content: asJson(toSchema(reply, 'output')) }
  if (download !== undefined) return { description: 'Success.', content: asBytes(download) }
  if (lines === undefined) return { description: 'Success, without a body.' }
  return {
    description: 'One JSON message per line. After a failure, the last one has the field `error`.',
    // OpenAPI 3.1 cannot describe a stream. Version 3.2 calls this `itemSchema`.
    content: { 'application/json': { 'x-itemSchema': toSchema(lines, 'output') } },
  }
}

/** `GET /stacks/{name}/git` becomes `getStacksByNameGit`. */
const toOperationId = (name: RouteName): string =>
  name
    .toLowerCase()
    .replaceAll('{', 'by-')
    .replaceAll(/\W+(\w?)/g, (_match, letter: string) => letter.toUpperCase())

function toOperation(name: RouteName, route: DocumentedRoute): object {
  if (route.description === undefined) throw new Error(`${name} needs a doc comment`)
  const { path } = splitRoute(name)
  const parameters = listParameters(path, route)
  return {
    operationId: toOperationId(name),
    tags: [path.split('/')[1]],
    description: route.description,
    'x-role': route.role,
    ...(parameters.length > 0 && { parameters }),
    requestBody: toRequestBody(route),
    responses: { [route.status ?? 200]: toSuccess(route), default: { $ref: '#/components/responses/Error' } },
  }
}

const sortByName = <T>(entries: Iterable<[string, T]>): Record<string, T> =>
  Object.fromEntries([...entries].sort(([a], [b]) => (a < b ? -1 : 1)))

async function formatDocument(): Promise<string> {
  const paths = new Map<string, object>()
  for (const [name, route] of await loadDocumentedRoutes()) {
    const { method, path } = splitRoute(name)
    paths.set(path, { ...paths.get(path), [method.toLowerCase()]: toOperation(name, route) })
  }
  const failure = { description: 'A refusal or a failure.', content: asJson(toSchema(ERROR, 'output')) }
  const document = {
    openapi: '3.1.0',
    info: { title: 'Essaim', version: packageJson.version, description: DESCRIPTION },
    servers: [
      { url: `https://{manager}:2376/v1.${NEWEST_API_VERSION}`, variables: { manager: { default: 'localhost' } } },
    ],
    security: [{ certificate: [] }],
    paths: sortByName(paths),
    components: {
      securitySchemes: { certificate: { type: 'mutualTLS' } },
      responses: { Error: failure },
      schemas: sortByName(components),
    },
  }
  // Many tools read YAML 1.1, where `off` without quotes is a boolean.
  return HEADER + stringify(document, { lineWidth: 120, compat: 'yaml-1.1' })
}

const text = await formatDocument()
if (!process.argv.includes('--check')) writeFileSync(FILE, text)
else if (readFileSync(FILE, 'utf8') !== text) {
  console.error('docs/reference/openapi.yaml is out of date: run "npm run generate"')
  process.exitCode = 1
}
