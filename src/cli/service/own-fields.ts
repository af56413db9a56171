/**
 * Adds the fields that Docker's client does not know to a service spec. In an update, the engine keeps such fields if
 * the request omits them. So this client always sends all of them.
 */
type Json = Readonly<Record<string, unknown>>

/** The zero values of these fields, by the path of the object that has them. */
const OWN_FIELDS: Readonly<Record<string, Json>> = {
  Spec: { Rebalance: false },
  'Spec.TaskTemplate.Placement': { Strategy: '' },
  'Spec.TaskTemplate.Resources.Reservations': { Devices: [] },
  'Spec.TaskTemplate.ContainerSpec': {
    Privileged: false,
    Devices: [],
    ShmSize: 0,
    PidMode: '',
    IpcMode: '',
    SecurityOpt: [],
  },
}

/** Returns the spec with zero values for the missing fields. It adds no object that the spec does not have. */
export function withOwnFields(object: Json, path = 'Spec'): Json {
  const entries = Object.entries(object).map(([name, value]): [string, unknown] => [
    name,
    isRecord(value) ? withOwnFields(value, `${path}.${name}`) : value,
  ])
  return { ...OWN_FIELDS[path], ...Object.fromEntries(entries) }
}

const isRecord = (value: unknown): value is Json => typeof value === 'object' && value !== null && !Array.isArray(value)
