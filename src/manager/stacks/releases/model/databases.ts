/** Compares database images, so that an older server does not start on files that a newer server has opened. Pure. */
import type { ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { BUILT_PREFIX } from '../../../../shared/releases/built-images.ts'
import { findServiceDatabase } from '../../../../shared/service-spec/databases.ts'
import { canonical, splitReference, withoutDigest } from '../../../../shared/syntax/image-reference.ts'
import { containerOf } from '../../../facts/service-state.ts'
import type { ReadView } from '../../../store/index.ts'
import { listPlaces } from '../../../volumes/index.ts'
import { sharesData } from './specs.ts'

export const imageOf = (spec: ServiceSpec | undefined): string => containerOf(spec)?.image ?? ''

/** Returns the image without its digest, for messages. */
export const formatImage = (spec: ServiceSpec | undefined): string => withoutDigest(imageOf(spec))

/**
 * Returns true if both specs run a known database on the same files, with different images.
 * @param isDatabase true if a node has detected a database server in either service. A spec alone identifies only the
 * common images
 */
export function isOtherServer(
  left: ServiceSpec | undefined,
  right: ServiceSpec | undefined,
  isDatabase: boolean,
): boolean {
  const [a, b] = [left, right].map((spec) => imageOf(spec).replace(/.*@/, ''))
  if (a === b || !sharesData(left, right)) return false
  const servers = [left, right].filter((spec) => findServiceDatabase(spec?.task) !== undefined).length
  // Services with different names must both be servers. One of them could be a backup tool on the same volume.
  return left?.annotations?.name === right?.annotations?.name ? isDatabase || servers > 0 : servers === 2
}

/**
 * Returns true if PostgreSQL's files still have the major version in the tag of `spec`. The newer server in `later`
 * then cannot have opened them. The node checks the actual binary.
 */
export function returnsToItsFiles(view: ReadView, spec: ServiceSpec, later: ServiceSpec): boolean {
  const [service] = view.byName('service', spec.annotations?.name ?? '')
  const names = (each: ServiceSpec, version: string): boolean =>
    parseImage(each).versions.some(([major]) => String(major) === version)
  return (
    compareImages(spec, later) === 'older' &&
    listPlaces(view, service).some(({ version }) => names(spec, version) && !names(later, version))
  )
}

/** How one image's version relates to another's, as far as their names show. */
export type VersionOrder = 'older' | 'newer' | 'unknown' | 'other-repository'

/**
 * Compares the image of `spec` with the image of `than`, by their tags. A tag may contain several versions, as in
 * `0.8.0-pg17`. The result is `older` if any version is older, and `newer` only if no version can be older. `16` and
 * `16.4` cannot be compared.
 */
export function compareImages(spec: ServiceSpec | undefined, than: ServiceSpec | undefined): VersionOrder {
  const own = parseImage(spec)
  const other = parseImage(than)
  if (own.repository !== other.repository) return 'other-repository'
  const orders = own.versions.map((version, index) => compareVersions(version, other.versions[index] ?? []))
  if (orders.includes('older')) return 'older'
  const isComparable = own.pattern === other.pattern && !orders.includes('unknown')
  return isComparable && orders.includes('newer') ? 'newer' : 'unknown'
}

/**
 * Returns true if the new tag pins a version that the old tag left open, such as `8.0` after `latest` or `8`. The old
 * tag may have pointed to a newer version. A change to `lts` has the same risk. PostgreSQL is exempt, because the node
 * checks its files.
 */
export function mayPinOlderVersion(spec: ServiceSpec, old: ServiceSpec): boolean {
  const [own = []] = parseImage(spec).versions
  const [other = []] = parseImage(old).versions
  const isPinned = own.length > other.length && compareVersions(own, other) === 'unknown'
  const becomesLts = isLts(spec) && !isLts(old)
  return (isPinned || becomesLts) && findServiceDatabase(spec.task)?.database.kind !== 'postgres'
}

const isLts = (spec: ServiceSpec): boolean => /^lts($|-)/.test(parseImage(spec).pattern)

/** Matches the versions in a tag, but not digits inside a word such as a commit id. */
const VERSION = /(?<=(?:^|[-_])(?:v|pg|ts)?)\d{1,4}(?:\.\d+)*(?=$|[-_])/g

function parseImage(spec: ServiceSpec | undefined) {
  const { name, tag } = splitReference(formatImage(spec))
  // Ignore the per-user prefix of an image that a deployer has loaded.
  const repository = name.startsWith(BUILT_PREFIX) ? BUILT_PREFIX : canonical(name.replace(/^[^/]+\.invalid\//, ''))
  const versions = (tag.match(VERSION) ?? []).map((version) => version.split('.').map(Number))
  return { repository, versions, pattern: tag.replaceAll(VERSION, '#') }
}

function compareVersions(own: readonly number[], other: readonly number[]): 'older' | 'same' | 'newer' | 'unknown' {
  for (const [index, part] of own.entries()) {
    const otherPart = other[index]
    if (otherPart !== undefined && part !== otherPart) return part < otherPart ? 'older' : 'newer'
  }
  return own.length === other.length ? 'same' : 'unknown'
}
