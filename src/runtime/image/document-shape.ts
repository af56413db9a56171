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
  shapeOf,
  wrongField,
  type TypeCheck,
} from '../../base/json-shape.ts'

const HEALTH = shapeOf({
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
  config: shapeOf(CONFIG),
  container_config: isObject,
  history: listOf(shapeOf(HISTORY)),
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
