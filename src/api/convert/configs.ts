/** Converts configs between the Engine API's JSON and the cluster's objects. */
import type { Config, ConfigSpec } from '../../../proto/gen/objects.ts'
import { invalidArgument } from '../../base/errors.ts'
import type { Config as ConfigJson, ConfigSpec as SpecJson } from '../../engine-api/swarm.ts'
import { annotationsToJson, driverFromJson, driverToJson, metaToJson, omitUndefined } from './json.ts'
import { CONFIG_FIELDS, TEMPLATING_SINCE } from './payload-fields.ts'
import { FieldTree } from './read.ts'

const TREE = new FieldTree(CONFIG_FIELDS)

export function configSpecFromJson(body: unknown, version: number): ConfigSpec {
  const json = TREE.read(body, version) as SpecJson
  if (json.Templating && version < TEMPLATING_SINCE) {
    throw invalidArgument(
      'bad-field',
      `config templating is not supported on the specified API version: 1.${version}`,
      { facts: { field: 'Templating' } },
    )
  }
  return {
    annotations: { name: json.Name ?? '', labels: { ...json.Labels } },
    data: Buffer.from(json.Data ?? '', 'base64'),
    templating: driverFromJson(json.Templating),
  }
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
