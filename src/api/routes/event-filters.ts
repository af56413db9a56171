/** Filters for `GET /events`. */
import type { EngineEvent } from '../../shared/api-types/events.ts'
import { repositoryOf } from '../../shared/syntax/image-reference.ts'

/** Source: Engine API, SystemEvents, `filters`. */
export const EVENT_FILTERS: readonly string[] = [
  'config',
  'container',
  'daemon',
  'event',
  'image',
  'label',
  'network',
  'node',
  'plugin',
  'scope',
  'secret',
  'service',
  'type',
  'volume',
]

type Test = (event: EngineEvent, values: readonly string[]) => boolean

const named =
  (type: EngineEvent['Type']): Test =>
  (event, values) =>
    event.Type === type &&
    values.some(
      (value) =>
        event.Actor.ID === value || event.Actor.ID.startsWith(value) || event.Actor.Attributes['name'] === value,
    )

/** Matches an image's name, with or without its tag. Events of containers have the image in the attribute `image`. */
const image: Test = (event, values) => {
  const names =
    event.Type === 'image' ? [event.Actor.ID, event.Actor.Attributes['name']] : [event.Actor.Attributes['image']]
  return names.some(
    (name) => name !== undefined && values.some((value) => name === value || repositoryOf(name) === value),
  )
}

const label: Test = (event, values) =>
  values.every((value) => {
    const [key, expected] = value.split(/=(.*)/s, 2) as [string, string?]
    const { Attributes } = event.Actor
    return Object.hasOwn(Attributes, key) && (expected === undefined || Attributes[key] === expected)
  })

const TESTS: Readonly<Record<string, Test>> = {
  type: (event, values) => values.includes(event.Type),
  scope: (event, values) => values.includes(event.scope),
  // `health_status` also matches `health_status: healthy` and `health_status: unhealthy`.
  event: (event, values) => values.some((value) => event.Action === value || event.Action.startsWith(`${value}:`)),
  label,
  image,
  container: named('container'),
  network: (event, values) =>
    named('network')(event, values) ||
    (event.Type === 'container' && values.includes(event.Actor.Attributes['network'] ?? '')),
  volume: named('volume'),
  daemon: named('daemon'),
  node: named('node'),
  service: named('service'),
  secret: named('secret'),
  config: named('config'),
  plugin: named('plugin'),
}

/**
 * Returns whether an event matches all filters. As in Docker, this also holds for filters of different kinds of
 * objects: `container=a` together with `volume=b` matches no event.
 */
export function eventMatches(event: EngineEvent, filters: ReadonlyMap<string, readonly string[]>): boolean {
  for (const [key, values] of filters) {
    if (values.length > 0 && TESTS[key]?.(event, values) === false) return false
  }
  return true
}
