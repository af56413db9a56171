/** Reads the three policies from a service's spec. */
import { distance } from 'fastest-levenshtein'
import type { Cluster, ServiceSpec } from '../../../proto/gen/objects.ts'
import { hasCode } from '../base/errors.ts'
import { wantsRoutes } from '../http-routes/index.ts'
import { digestIn, hasTag, withImpliedTag, withoutDigest } from '../syntax/image-reference.ts'
import { containerOf, isJobMode } from '../service-spec/lookups.ts'
import { badLabel, LabelReader, PERIOD, periodMs } from './labels.ts'
import { readScalePolicy, type ScalePolicy } from './scale-policy.ts'
import { cronjobWarnings, readSchedulePolicy, type SchedulePolicy } from './schedule-policy.ts'

export interface ImagePolicy {
  /** The image without its digest. */
  readonly tag: string
  /** Pause between checks. Infinity if only the webhook starts them. */
  readonly periodMs: number
}

export interface Policies {
  readonly scale?: ScalePolicy | undefined
  readonly schedule?: SchedulePolicy | undefined
  readonly image?: ImagePolicy | undefined
}

const UPDATE = 'essaim.update'
/** The period that `swarm.cronjob.query-registry` stands for. */
const QUERY_REGISTRY_MS = 300_000
const OWN_PREFIXES = ['essaim.scale', 'essaim.schedule', UPDATE]

/** Cache: the loops read the policies every second, and specs are immutable. */
const parsed = new WeakMap<ServiceSpec, Policies>()

/**
 * Returns the policies of a stored spec. Returns none if an earlier version of Essaim accepted invalid labels.
 * @throws invalid-argument `bad-label`
 */
export function parsePolicies(spec: ServiceSpec | undefined): Policies {
  if (spec === undefined) return {}
  try {
    if (!parsed.has(spec)) parsed.set(spec, readPolicies(spec))
  } catch (error) {
    if (!hasCode(error, 'bad-label')) throw error
    parsed.set(spec, {})
  }
  return parsed.get(spec) ?? {}
}

/**
 * Validates the labels of a new spec. Returns warnings about labels that have no effect.
 *
 * @throws invalid-argument `bad-label`
 */
export function checkAutomation(spec: ServiceSpec, cluster: Cluster | undefined): readonly string[] {
  for (const name of Object.keys(spec.annotations?.labels ?? {})) refuseMisspelled(name)
  const { scale } = readPolicies(spec)
  const ofContainers = new LabelReader(containerOf(spec)?.labels ?? {})
  const misplaced = [...OWN_PREFIXES, 'swarm.cronjob'].flatMap((prefix) => ofContainers.under(prefix))
  return [
    ...misplaced.map((name) => `label ${name} has no effect on containers; put it on the service (deploy.labels)`),
    ...(scale ? routeWarnings(scale, spec, cluster) : []),
    ...cronjobWarnings(new LabelReader(spec.annotations?.labels ?? {}), spec),
  ]
}

/** Refuses a label such as `essaim.schedul`. If it were ignored, the job would have no schedule and run immediately. */
function refuseMisspelled(name: string): void {
  const prefix = name.split('.', 2).join('.')
  const known = [...OWN_PREFIXES, 'essaim.backup']
  const meant = known.find((each) => distance(prefix, each) <= 2)
  if (meant !== undefined && !known.includes(prefix)) throw badLabel(name, `unknown label; did you mean ${meant}?`)
}

function routeWarnings(
  { min, targets, withStack }: ScalePolicy,
  spec: ServiceSpec,
  cluster: Cluster | undefined,
): readonly string[] {
  if (min > 0 && targets.requests === undefined && targets.concurrency === undefined) return []
  const problem = 'the service cannot scale by its requests'
  if (cluster?.http?.enabled !== true) return [`${problem} until you run "essaim http enable"`]
  return withStack || wantsRoutes(spec.annotations?.labels ?? {}) ? [] : [`${problem}, because it has no HTTP route`]
}

function readPolicies(spec: ServiceSpec): Policies {
  const labels = new LabelReader(spec.annotations?.labels ?? {})
  const scale = readScalePolicy(labels, spec)
  const schedule = readSchedulePolicy(labels, spec)
  if (scale && schedule?.action === 'run') throw badLabel('essaim.scale.max', 'a scheduled job cannot be autoscaled')
  const image = readImagePolicy(labels, spec)
  if (image && !schedule && isJobMode(spec)) throw badLabel(UPDATE, 'a job needs a schedule to get image updates')
  return { scale, schedule, image }
}

function readImagePolicy(labels: LabelReader, spec: ServiceSpec): ImagePolicy | undefined {
  labels.allowOnly(UPDATE, [''])
  const period = labels.read(UPDATE, `"webhook" or ${PERIOD}`, (text) =>
    text === 'webhook' ? Infinity : periodMs(text),
  )
  const image = containerOf(spec)?.image ?? ''
  if (image.startsWith('sha256:') || (digestIn(image) !== '' && !hasTag(image))) {
    if (period === undefined) return undefined
    throw badLabel(UPDATE, `image ${image} has no tag to follow; write it as NAME:TAG`)
  }
  // Add the implied `:latest`. An update sets the image to `tag@digest`, and `name@digest` has no tag to check next
  // time.
  const followed = withImpliedTag(withoutDigest(image))
  if (period !== undefined) return { tag: followed, periodMs: period }
  const queries = labels.flag('swarm.cronjob.enable') && labels.flag('swarm.cronjob.query-registry')
  return queries ? { tag: followed, periodMs: QUERY_REGISTRY_MS } : undefined
}
