/**
 * Loads the declarations of routes together with their doc comments. So one comment serves the editor and the OpenAPI
 * file, and takes no memory in a daemon.
 */
import { readFileSync } from 'node:fs'
import { createRequire, registerHooks } from 'node:module'
import type TypeScript from 'typescript'
import * as z from 'zod/mini'
import type { RouteName } from '../src/shared/api-types/route-names.ts'
import type { RouteDeclaration } from '../src/shared/api-types/routes/declaration.ts'

export type DocumentedRoute = RouteDeclaration & { readonly description?: string }

interface Notes {
  /** The name of a schema. */
  readonly id?: string
  readonly description?: string
}

// An import would first search the compiler's 9 MB for the names of its exports.
const ts = createRequire(import.meta.url)('typescript') as typeof TypeScript

const DIRECTORY = new URL('../src/shared/api-types/routes/', import.meta.url).href
/** Schemas with names such as `Release` become components. Those such as `TEXT` do not. */
const TYPE_NAME = /^[A-Z][a-z]/

/** Returns the routes, with the notes of their schemas in `z.globalRegistry`. Nothing may have imported them before. */
export async function loadDocumentedRoutes(): Promise<readonly [RouteName, DocumentedRoute][]> {
  const hooks = registerHooks({
    load(url, context, next) {
      if (!url.startsWith(DIRECTORY)) return next(url, context)
      return { format: 'module-typescript', source: addNotes(readFileSync(new URL(url), 'utf8')), shortCircuit: true }
    },
  })
  const { OWN_ROUTES } = await import('../src/shared/api-types/routes/index.ts')
  hooks.deregister()
  return Object.entries(OWN_ROUTES) as [RouteName, DocumentedRoute][]
}

/** Returns a copy of a schema or a route with notes. The rewritten modules call it. */
export function withNotes(notes: Notes, value: object): object {
  if (!(value instanceof z.ZodMiniType)) return { ...value, ...notes }
  return value.clone().register(z.globalRegistry, { ...notes })
}

/** Wraps each named schema, and each property with a doc comment, in a call of `withNotes`. */
function addNotes(source: string): string {
  let output = `import { withNotes } from ${JSON.stringify(import.meta.url)};`
  let copied = 0
  const insert = (position: number, text: string): void => {
    output += source.slice(copied, position) + text
    copied = position
  }
  const visit = (node: TypeScript.Node): void => {
    const notes = findNotes(node)
    if (notes) insert(node.pos, `withNotes(${JSON.stringify(notes)},`)
    node.forEachChild(visit)
    if (notes) insert(node.end, ')')
  }
  ts.createSourceFile('routes.ts', source, ts.ScriptTarget.Latest, true).forEachChild(visit)
  return output + source.slice(copied)
}

function findNotes(value: TypeScript.Node): Notes | undefined {
  const { parent } = value
  if (!ts.isPropertyAssignment(parent) && !ts.isVariableDeclaration(parent)) return undefined
  if (parent.initializer !== value) return undefined
  const comment = ts.getTextOfJSDocComment(ts.getJSDocCommentsAndTags(parent).at(-1)?.comment)
  const notes = comment === undefined ? undefined : { description: comment.replaceAll('\n', ' ') }
  if (ts.isPropertyAssignment(parent)) return notes
  const id = parent.name.getText()
  return TYPE_NAME.test(id) ? { id, ...notes } : undefined
}
