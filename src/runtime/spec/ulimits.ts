/** Merges `--ulimit` with the daemon's defaults, within the limits of this machine. */
import { invalidArgument } from '../../shared/base/errors.ts'
import type { OciRlimit } from '../oci/runtime-spec.ts'

export interface UlimitRequest {
  readonly Name: string
  readonly Soft: number
  readonly Hard: number
}

const NAMES = [
  'core',
  'cpu',
  'data',
  'fsize',
  'locks',
  'memlock',
  'msgqueue',
  'nice',
  'nofile',
  'nproc',
  'rss',
  'rtprio',
  'rttime',
  'sigpending',
  'stack',
]

/**
 * RLIM_INFINITY, which the Engine API writes as -1. JavaScript numbers cannot hold its exact value, 2^64 - 1, so
 * `specJson` writes it.
 */
const INFINITY = 2 ** 64

/**
 * Returns the container's limits.
 *
 * @param defaults the daemon's defaults; the container's own values take precedence
 * @param hardCeiling the daemon's own hard limits by name, if it cannot raise them because it lacks CAP_SYS_RESOURCE
 * @throws invalid-argument `bad-ulimit`
 */
export function planUlimits(
  requested: readonly UlimitRequest[],
  defaults: readonly UlimitRequest[],
  hardCeiling: Readonly<Record<string, number>> | undefined,
): { readonly rlimits: readonly OciRlimit[]; readonly warnings: readonly string[] } {
  const merged = new Map<string, UlimitRequest>()
  for (const request of [...defaults, ...requested]) merged.set(checkedName(request), request)
  const warnings: string[] = []
  const rlimits = [...merged].map(([name, request]) => {
    const hard = request.Hard < 0 ? INFINITY : request.Hard
    const soft = request.Soft < 0 ? INFINITY : request.Soft
    if (soft > hard)
      throw invalidArgument(
        'bad-ulimit',
        `ulimit soft limit must be less than or equal to hard limit: ${name}=${request.Soft}:${request.Hard}`,
      )
    const ceiling = hardCeiling?.[name] ?? INFINITY
    if (hard > ceiling)
      warnings.push(`The ulimit ${name} was lowered to ${ceiling}: the daemon may not raise its own hard limit here.`)
    return { type: `RLIMIT_${name.toUpperCase()}`, soft: Math.min(soft, ceiling), hard: Math.min(hard, ceiling) }
  })
  return { rlimits, warnings }
}

function checkedName(request: UlimitRequest): string {
  const name = request.Name.toLowerCase()
  if (!NAMES.includes(name)) throw invalidArgument('bad-ulimit', `invalid ulimit type: ${request.Name}`)
  return name
}

/**
 * Returns the spec as JSON, with the exact value of RLIM_INFINITY.
 *
 * The runtime must read the same paths that were checked here. Node's system calls convert an unpaired UTF-16 surrogate
 * in a path to U+FFFD, but crun would read its JSON escape as `?`. So it is written as U+FFFD.
 */
export function specJson(spec: unknown): string {
  return JSON.stringify(spec)
    .replaceAll(EXACT_LIMIT, '$1:18446744073709551615')
    .replaceAll(/\\\\|\\ud[89a-f][\da-f]{2}/g, (found) => (found === '\\\\' ? found : '\uFFFD'))
}

/** Never matches inside a JSON string, because quotes are escaped there. */
const EXACT_LIMIT = new RegExp(`("soft"|"hard"):${String(INFINITY)}`, 'g')
