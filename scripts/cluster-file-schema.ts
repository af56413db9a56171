/** Writes the JSON schema of cluster files, for editors. It has their structure; `swarm diff` checks the values. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { CLUSTER_FILE, credential } from '../src/cli/cluster-file/schema.ts'
import type { ComposeShape } from '../src/shared/compose/shapes.ts'

export const SCHEMA_PATH = join(import.meta.dirname, '../docs/reference/cluster-file.schema.json')

/** Any value may be written as a variable. */
const VARIABLE = { type: 'string', pattern: String.raw`\$` }

function toJsonSchema(shape: ComposeShape): object {
  if (shape === credential) return { type: 'string', pattern: String.raw`^\$\{[A-Za-z_]\w*\}$` }
  switch (shape.is) {
    case 'text':
      return { type: 'string' }
    case 'scalar':
      return { type: ['string', 'number', 'boolean'] }
    case 'number':
      return { anyOf: [{ type: 'number' }, VARIABLE] }
    case 'bool':
      return { anyOf: [{ type: 'boolean' }, VARIABLE] }
    case 'list':
      return { type: 'array', items: toJsonSchema(shape.of) }
    case 'map':
      return { type: 'object', additionalProperties: toJsonSchema(shape.of) }
    case 'object': {
      const properties = Object.fromEntries(Object.entries(shape.keys).map(([key, each]) => [key, toJsonSchema(each)]))
      return { type: 'object', properties, patternProperties: { '^x-': {} }, additionalProperties: false }
    }
    default:
      throw new Error(`no JSON schema for the shape ${shape.is}`)
  }
}

export function formatSchema(): string {
  const schema = { $schema: 'https://json-schema.org/draft/2020-12/schema', ...toJsonSchema(CLUSTER_FILE) }
  return `${JSON.stringify(schema, undefined, 2)}\n`
}

if (import.meta.main) writeFileSync(SCHEMA_PATH, formatSchema())
