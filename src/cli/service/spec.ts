/** Applies the flags of `service create` and `service update` to a ServiceSpec of the Engine API. */
import type { OptionValues } from '../command.ts'
import { taggedImage } from '../../shared/syntax/image-reference.ts'
import { Flags, type Json } from '../parse/given-flags.ts'
import type { ServiceSpecObject } from '../swarm-types.ts'
import type { Input } from './option-rows.ts'
import { SERVICE_OPTIONS } from './options.ts'
import { fieldAt, withField } from './own-fields.ts'
import type { FileIdLookup } from './values.ts'

const IMAGE = ['TaskTemplate', 'ContainerSpec', 'Image']
const PLATFORMS = ['TaskTemplate', 'Placement', 'Platforms']

const UPDATE_DEFAULTS = {
  Parallelism: 1,
  FailureAction: 'pause',
  Monitor: 5e9,
  MaxFailureRatio: 0,
  Order: 'stop-first',
}

/**
 * Swarm's defaults for an object that a flag adds to the spec. They must be sent, because the API reads an omitted
 * parallelism as "all tasks at the same time".
 */
const DEFAULTS: Readonly<Record<string, Json>> = {
  UpdateConfig: UPDATE_DEFAULTS,
  RollbackConfig: UPDATE_DEFAULTS,
  RestartPolicy: { Condition: 'any', Delay: 5e9 },
}

/** Returns the spec of a new service. */
export function specOfFlags(
  image: string,
  args: readonly string[],
  values: OptionValues,
  env: NodeJS.ProcessEnv,
  lookup: FileIdLookup,
): Promise<Json> {
  const ContainerSpec = { Image: taggedImage(image), ...(args.length > 0 && { Args: args }) }
  const spec = { Name: '', Labels: {}, TaskTemplate: { ContainerSpec }, EndpointSpec: { Mode: 'vip' } }
  // The engine resolves the names of networks. Only an update needs their ids, to compare them.
  return applyOptions(spec, { command: 'create', flags: new Flags(values), env, lookup, network: async (name) => name })
}

/** Returns a changed copy of a service's spec. */
export async function changedSpec(
  spec: ServiceSpecObject,
  values: OptionValues,
  context: Pick<Input, 'env' | 'lookup' | 'network'>,
): Promise<Json> {
  const changed = await applyOptions(spec, { command: 'update', flags: new Flags(values), ...context })
  const hasNewImage = fieldAt(changed, IMAGE) !== fieldAt(spec, IMAGE)
  // The platforms belong to the old image. The manager adds the new image's platforms when it pins it.
  return hasNewImage && fieldAt(spec, PLATFORMS) !== undefined ? withField(changed, PLATFORMS, []) : changed
}

async function applyOptions(original: Json, input: Input): Promise<Json> {
  let spec = original
  for (const row of SERVICE_OPTIONS) {
    const value = await row.value(input, fieldAt(spec, row.path))
    if (value !== undefined) spec = withField(spec, row.path, value, DEFAULTS)
  }
  return spec
}
