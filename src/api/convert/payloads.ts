/** Converts secrets and configs between the Engine API's JSON and the cluster's objects. */
import type { Config, ConfigSpec, Secret, SecretSpec } from '../../../proto/gen/objects.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import type {
  Config as ConfigJson,
  ConfigSpec as ConfigSpecJson,
  Secret as SecretJson,
  SecretSpec as SecretSpecJson,
} from '../../shared/api-types/swarm.ts'
import type { Field } from '../../shared/api-types/field.ts'
import { annotationsToJson, driverFromJson, driverToJson, metaToJson, omitUndefined } from './json.ts'
import { FieldTree } from './read.ts'

const COMMON: readonly Field[] = [
  { path: 'Name', kind: 'text', effect: 'name' },
  { path: 'Labels', kind: 'labels', effect: 'labels' },
  { path: 'Data', kind: 'text', effect: 'the data, base64' },
  { path: 'Templating', kind: 'object', effect: 'template driver for the data' },
  { path: 'Templating.Name', kind: 'text', effect: 'golang' },
  { path: 'Templating.Options', kind: 'labels', effect: 'options' },
]

export const CONFIG_FIELDS = COMMON

export const SECRET_FIELDS: readonly Field[] = [
  ...COMMON,
  { path: 'Driver', kind: 'object', effect: 'refused: plugins for secrets are not supported' },
  { path: 'Driver.Name', kind: 'text', effect: 'its name' },
  { path: 'Driver.Options', kind: 'labels', effect: 'its options' },
]

/** First API version with templating of secrets and configs. */
const TEMPLATING_SINCE = 37

const SECRET_TREE = new FieldTree(SECRET_FIELDS)

/** Converts the fields that secrets and configs share. */
function commonSpec(kind: 'secret' | 'config', json: ConfigSpecJson, version: number): ConfigSpec {
  if (json.Templating && version < TEMPLATING_SINCE) {
    throw invalidArgument(
      'bad-field',
      `${kind} templating is not supported on the specified API version: 1.${version}`,
      { facts: { field: 'Templating' } },
    )
  }
  return {
    annotations: { name: json.Name ?? '', labels: { ...json.Labels } },
    data: Buffer.from(json.Data ?? '', 'base64'),
    templating: driverFromJson(json.Templating),
  }
}

/** @throws invalid-argument `bad-field` */
export function secretSpecFromJson(body: unknown, version: number): SecretSpec {
  const json = SECRET_TREE.read(body, version) as SecretSpecJson
  return { ...commonSpec('secret', json, version), driver: driverFromJson(json.Driver) }
}

/** Leaves out the data: the API never returns it. */
export function secretToJson(secret: Secret): SecretJson {
  const { spec } = secret
  return {
    ...metaToJson(secret),
    Spec: {
      ...annotationsToJson(spec?.annotations),
      ...omitUndefined({ Driver: driverToJson(spec?.driver), Templating: driverToJson(spec?.templating) }),
    },
  }
}

const CONFIG_TREE = new FieldTree(CONFIG_FIELDS)

/** @throws invalid-argument `bad-field` */
export function configSpecFromJson(body: unknown, version: number): ConfigSpec {
  return commonSpec('config', CONFIG_TREE.read(body, version), version)
}

/** Leaves `Data` out if the config came without it, as in a list. */
export function configToJson(config: Config): ConfigJson {
  const { spec } = config
  const data = spec?.data.toString('base64')
  return {
    ...metaToJson(config),
    Spec: {
      ...annotationsToJson(spec?.annotations),
      ...omitUndefined({ Data: data === '' ? undefined : data, Templating: driverToJson(spec?.templating) }),
    },
  }
}
