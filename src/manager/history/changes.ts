/** Lists the fields in which two specs of a service differ. Pure. */
import type { ServiceSpec } from '../../../proto/gen/objects.ts'
import type { FieldChange } from '../../shared/api-types/history.ts'
import { isEmpty } from '../../shared/api-types/field.ts'
import { formatDuration } from '../../shared/base/units.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import { SERVICE } from '../../shared/service-spec/service.ts'

/** Only these values are shown. Every other field may hold a password, and is only named. */
const PUBLIC_FIELD = /^(Image$|(Mode|Resources|RestartPolicy|Placement|UpdateConfig|RollbackConfig|EndpointSpec)\.)/
/** They only follow from the image or from a restart. */
const DERIVED_FIELD = /^(ForceUpdate|Placement\.Platforms|Labels\.com\.docker\.stack\.image)$/
/** Further changes are left out. A record of the history store has a limited size. */
const MAX_CHANGES = 30
const MAX_TEXT_LENGTH = 120

export function listChanges(before: ServiceSpec, after: ServiceSpec): readonly FieldChange[] {
  const old = toFields(before)
  const now = toFields(after)
  const changed = [...new Set([...old.keys(), ...now.keys()])].filter(
    (field) => old.get(field) !== now.get(field) && !DERIVED_FIELD.test(field),
  )
  // The image comes first, because it is what most readers look for.
  changed.sort((a, b) => Number(b === 'Image') - Number(a === 'Image'))
  return changed.slice(0, MAX_CHANGES).map((field) => {
    const Old = old.get(field)
    const New = now.get(field)
    const values = { ...(Old !== undefined && { Old: shorten(Old) }), ...(New !== undefined && { New: shorten(New) }) }
    return {
      Field: shorten(field),
      Action: Old === undefined ? 'added' : New === undefined ? 'removed' : 'changed',
      ...(PUBLIC_FIELD.test(field) && values),
    }
  })
}

/** Returns one line of at most `length` characters that cannot control a terminal. Digests keep 12 digits. */
export function shorten(text: string, length = MAX_TEXT_LENGTH): string {
  const short = toSafeText(text).replaceAll(/(sha256:[\da-f]{12})[\da-f]{52}/g, '$1')
  return short.length > length ? `${short.slice(0, length - 1).toWellFormed()}…` : short
}

/** Returns the values that are set, by their path in the API's JSON without `TaskTemplate` and `ContainerSpec`. */
function toFields(spec: ServiceSpec): ReadonlyMap<string, string> {
  const fields = new Map<string, string>()
  const visit = (path: string, value: unknown): void => {
    if (path === 'TaskTemplate.ContainerSpec.Env')
      for (const line of value as readonly string[]) fields.set(`Env.${line.replace(/=.*/s, '')}`, line)
    else if (typeof value === 'object' && value !== null && !Array.isArray(value))
      for (const [name, inner] of Object.entries(value)) visit(path === '' ? name : `${path}.${name}`, inner)
    else if (!isEmpty(value) || value === '' || /\.(Replicas|Parallelism)$/.test(path))
      fields.set(toFieldName(path), formatValue(path, value))
  }
  visit('', SERVICE.write(spec))
  return fields
}

const toFieldName = (path: string): string =>
  path
    .replace(/^TaskTemplate\.ContainerSpec\.Labels/, 'ContainerLabels')
    .replace(/^TaskTemplate\.(ContainerSpec\.)?/, '')

function formatValue(path: string, value: unknown): string {
  if (typeof value === 'string') return value
  // Docker's client sends these lists in random order.
  if (Array.isArray(value) && /(Secrets|Configs|Networks|Ports)$/.test(path))
    return value
      .map((item) => (path.endsWith('Ports') ? formatPort(item as PortJson) : JSON.stringify(item)))
      .sort()
      .join(', ')
  if (typeof value !== 'number') return JSON.stringify(value)
  if (path.endsWith('Bytes') && value > 0) return `${Number((value / 2 ** 20).toFixed(1))} MiB`
  if (/(Delay|Monitor|Window)$/.test(path)) return formatDuration(value)
  return path.endsWith('NanoCPUs') ? `${value / 1e9} CPUs` : String(value)
}

type PortJson = Partial<
  Record<'Name' | 'HostIP' | 'PublishedPort' | 'TargetPort' | 'Protocol' | 'PublishMode', string | number>
>

/** Formats a port as for `--publish`. In JSON, the second port would be cut off. */
function formatPort({ Name, HostIP, PublishedPort, TargetPort, Protocol = 'tcp', PublishMode }: PortJson): string {
  const port = `${[HostIP, PublishedPort, TargetPort].filter(Boolean).join(':')}/${Protocol}`
  return [Name, port, PublishMode === 'host' && '(host)'].filter(Boolean).join(' ')
}
