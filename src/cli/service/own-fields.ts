/**
 * Adds the fields that Docker's client does not know to a service spec. In an update, the engine keeps such fields if
 * the request omits them. So this client always sends all of them.
 */
type Json = Readonly<Record<string, unknown>>

const OF_CONTAINER: Json = { Privileged: false, Devices: [], ShmSize: 0, PidMode: '', IpcMode: '', SecurityOpt: [] }

export function withOwnFields(spec: Json): Json {
  const template = spec['TaskTemplate'] as Json
  const placement = template['Placement'] as Json | null | undefined
  const resources = template['Resources'] as Json | null | undefined
  const reservations = resources?.['Reservations'] as Json | null | undefined
  return {
    Rebalance: false,
    ...spec,
    TaskTemplate: {
      ...template,
      ...(placement && { Placement: { Strategy: '', ...placement } }),
      ...(reservations && { Resources: { ...resources, Reservations: { Devices: [], ...reservations } } }),
      ContainerSpec: { ...OF_CONTAINER, ...(template['ContainerSpec'] as Json) },
    },
  }
}
