/** Follows compose-spec, 15-profiles.md. */
import type { Environment } from './interpolate.ts'
import type { ComposeProject, ComposeService } from './schema.ts'

/** A service with profiles needs one of them in COMPOSE_PROFILES (`a,b` or `*`). */
export function isEnabled({ profiles = [] }: ComposeService, environment: Environment): boolean {
  const active = (environment['COMPOSE_PROFILES'] ?? '').split(',').map((each) => each.trim())
  return profiles.length === 0 || profiles.some((profile) => active.includes(profile)) || active.includes('*')
}

/** Returns the services that a deployment includes, by their names in the file. */
export function selectEnabled({ services }: ComposeProject, environment: Environment): ComposeProject['services'] {
  return new Map([...services].filter(([, service]) => isEnabled(service, environment)))
}
