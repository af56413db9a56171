/** Resets the fields of a service that Docker does not have. The dashboard imports this too. */
type Json = Readonly<Record<string, unknown>>

/** The path of each such field in a spec, and the value that resets it. */
const OWN_FIELDS: Json = {
  Rebalance: false,
  'TaskTemplate.ContainerSpec.Privileged': false,
  'TaskTemplate.ContainerSpec.ShmSize': 0,
  'TaskTemplate.ContainerSpec.PidMode': '',
  'TaskTemplate.ContainerSpec.IpcMode': '',
  'TaskTemplate.ContainerSpec.UsernsMode': '',
  'TaskTemplate.ContainerSpec.Umask': '',
  'TaskTemplate.ContainerSpec.Devices': [],
  'TaskTemplate.ContainerSpec.SecurityOpt': [],
  'TaskTemplate.Resources.Reservations.Devices': [],
  'TaskTemplate.Placement.Strategy': '',
}

const PORTS_PATH = ['EndpointSpec', 'Ports']

/**
 * Adds zero values for the missing fields that Docker does not have. In an update, the engine keeps such a field if the
 * request omits it. Adds no object that the spec does not have.
 */
export function withOwnFields(original: Json, current: Json): Json {
  const listPorts = (each: Json): readonly Json[] => (fieldAt(each, PORTS_PATH) as Json[] | undefined) ?? []
  let spec = original
  if (listPorts(current).some((port) => port['HostIP'] !== undefined)) {
    const ports = listPorts(spec).map((port) => ({ HostIP: '', ...port }))
    spec = withField(spec, PORTS_PATH, ports)
  }
  for (const [field, zero] of Object.entries(OWN_FIELDS)) {
    const path = field.split('.')
    if (fieldAt(spec, path.slice(0, -1)) && fieldAt(spec, path) === undefined) spec = withField(spec, path, zero)
  }
  return spec
}

export function fieldAt(spec: Json, path: readonly string[]): unknown {
  return path.reduce<unknown>((parent, name) => (parent as Json | undefined)?.[name], spec)
}

/** @param defaults the first content of an object on the path that does not exist yet, by its name */
export function withField(
  parent: Json,
  [name = '', ...rest]: readonly string[],
  value: unknown,
  defaults?: Json,
): Json {
  if (rest.length === 0) return { ...parent, [name]: value }
  return { ...parent, [name]: withField((parent[name] ?? defaults?.[name] ?? {}) as Json, rest, value, defaults) }
}
