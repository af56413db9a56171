/** Follows compose-spec, 15-profiles.md. */
import type { Environment } from './interpolate.ts'
import { parseList, type Tree } from './values.ts'

/** A service with profiles needs one of them in COMPOSE_PROFILES (`a,b` or `*`). */
export function isEnabled(service: Tree, environment: Environment): boolean {
  const profiles = parseList(service['profiles']) ?? []
  const active = (environment['COMPOSE_PROFILES'] ?? '').split(',').map((each) => each.trim())
  return profiles.length === 0 || profiles.some((profile) => active.includes(profile)) || active.includes('*')
}
