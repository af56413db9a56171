/**
 * Checks the types of the values in an image's config. Invalid configs are refused when the image arrives, not later
 * when images are listed or a container starts. Pure.
 *
 * Source: OCI image specification, config.md; Docker's image config.
 */
import {
  isArgument,
  isFlag,
  isMember,
  isNumber,
  isObject,
  isText,
  listOf,
  mapOf,
  createShape,
  wrongField,
  type TypeCheck,
} from '../../shared/base/json-shape.ts'

const HEALTH = createShape({
  Test: listOf(isArgument),
  Interval: isNumber,
  Timeout: isNumber,
  StartPeriod: isNumber,
  StartInterval: isNumber,
  Retries: isNumber,
})

const CONFIG: Readonly<Record<string, TypeCheck>> = {
  Hostname: isText,
  Domainname: isText,
  User: isArgument,
  WorkingDir: isArgument,
  Image: isText,
  StopSignal: isText,
  StopTimeout: isNumber,
  ArgsEscaped: isFlag,
  Env: listOf(isArgument),
  Cmd: listOf(isArgument),
  Entrypoint: listOf(isArgument),
  Shell: listOf(isArgument),
  OnBuild: listOf(isText),
  ExposedPorts: mapOf(isMember),
  Volumes: mapOf(isMember),
  Labels: mapOf(isText),
  Healthcheck: HEALTH,
}

const HISTORY: Readonly<Record<string, TypeCheck>> = {
  created: isText,
  created_by: isText,
  author: isText,
  comment: isText,
  empty_layer: isFlag,
}

const DOCUMENT: Readonly<Record<string, TypeCheck>> = {
  architecture: isText,
  os: isText,
  variant: isText,
  'os.version': isText,
  created: isText,
  author: isText,
  comment: isText,
  docker_version: isText,
  container: isText,
  config: createShape(CONFIG),
  container_config: isObject,
  history: listOf(createShape(HISTORY)),
  rootfs: isObject,
}

/**
 * Returns the name of the first field with a wrong type, or undefined when the document is valid. Unknown fields are
 * ignored.
 */
export function malformedField(document: Readonly<Record<string, unknown>>): string | undefined {
  const field = wrongField(document, DOCUMENT)
  if (field !== 'config' || !isObject(document['config'])) return field
  return `config.${wrongField(document['config'] as Readonly<Record<string, unknown>>, CONFIG) ?? ''}`
}

/** Memory for one value of a parsed document, besides its text. `{}` has 2 bytes in a file. */
const VALUE_BYTES = 48
/** Real configs have 4 levels. Encoding a few thousand levels overflows the stack. */
const MAX_DEPTH = 32

/** Estimates the memory of a parsed document in bytes. Returns Infinity if it is nested too deeply. */
export function estimateMemory(value: unknown, depth = 0): number {
  if (depth > MAX_DEPTH) return Infinity
  if (typeof value === 'string') return VALUE_BYTES + value.length
  if (typeof value !== 'object' || value === null) return VALUE_BYTES
  let bytes = VALUE_BYTES
  if (!Array.isArray(value)) for (const key of Object.keys(value)) bytes += key.length
  for (const inner of Object.values(value)) bytes += estimateMemory(inner, depth + 1)
  return bytes
}
