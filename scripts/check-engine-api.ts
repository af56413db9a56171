/**
 * Compares our list of routes with a specification of the Engine API (the OpenAPI file of any version):
 *
 *     npm exec node scripts/check-engine-api.ts path/to/v1.50.yaml
 *
 * Prints the routes that are missing on either side. Exits with status 1 if our list lacks a route of the
 * specification.
 */
import { readFileSync } from 'node:fs'
import { parse } from 'yaml'
import { DOCKER_ROUTES } from '../src/api/known-routes.ts'

const METHODS = ['get', 'head', 'post', 'put', 'delete'] as const

const file = process.argv[2]
if (file === undefined) throw new Error('usage: check-engine-api.ts SPECIFICATION.yaml')
const { paths } = parse(readFileSync(file, 'utf8')) as {
  readonly paths: Readonly<Record<string, Readonly<Record<string, unknown>>>>
}
const specified = new Set(
  Object.entries(paths).flatMap(([path, operations]) =>
    METHODS.filter((method) => method in operations).map((method) => `${method.toUpperCase()} ${path}`),
  ),
)
const known = new Set(DOCKER_ROUTES.map((route) => route.replaceAll('...}', '}')))
const unknown = [...specified].filter((route) => !known.has(route))
for (const route of unknown) console.log(`not known here: ${route}`)
for (const route of known) if (!specified.has(route)) console.log(`not in the specification: ${route}`)
console.log(`${specified.size} routes specified, ${known.size} known, ${unknown.length} missing`)
if (unknown.length > 0) process.exitCode = 1
