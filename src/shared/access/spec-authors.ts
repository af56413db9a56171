/**
 * Follows the authors of a service from one spec to the next. Clients take two things over from the running service,
 * whatever their file says: its image, and the mounts that relative paths have become. These keep their authors.
 */
import { MountType, type ServiceSpec, type SpecAuthors } from '../../../proto/gen/objects.ts'
import { CONFINED_LABEL, DIRECTORY_VOLUME_WORD, IMAGE_LABEL } from '../base/stack-labels.ts'
import { taggedImage } from '../syntax/image-reference.ts'
import { ADMIN, hasDeployers, mayAuthorReach, recordsAuthors, UNKNOWN_AUTHOR } from './authors.ts'
import { containerIn } from './tasks.ts'
import { stackOwning, type WholeStore } from './users.ts'

const NOBODY: SpecAuthors = { image: [], paths: [] }

/** The leader marks each spec of a deployer. An admin's `service update` keeps the mark, and an admin's file drops it. */
export const isDeployersSpec = (spec: ServiceSpec | undefined): boolean =>
  CONFINED_LABEL in (spec?.annotations?.labels ?? {})

/** Returns true if only an admin can have stored this spec. The admin has thereby confirmed the old objects in it. */
export const isAdminsSpec = (facts: WholeStore, spec: ServiceSpec): boolean =>
  !isDeployersSpec(spec) && !mayAuthorReach(facts, UNKNOWN_AUTHOR, spec)

/** Returns the authors of a stored spec. In a stack with deployers, a spec without a record counts as a deployer's. */
export function readAuthors(facts: WholeStore, spec: ServiceSpec | undefined): SpecAuthors {
  if (spec === undefined) return NOBODY
  if (spec.authors !== undefined) return spec.authors
  if (!hasDeployers(facts, stackOwning({ spec })) || isAdminsSpec(facts, spec)) return NOBODY
  return { image: [UNKNOWN_AUTHOR], paths: [UNKNOWN_AUTHOR] }
}

/** Returns the authors of what `after` has taken over from the stored spec `before`. */
export function inheritAuthors(
  facts: WholeStore,
  writer: string,
  before: ServiceSpec | undefined,
  after: ServiceSpec,
): SpecAuthors {
  const { image, paths } = readAuthors(facts, before)
  const isSameImage = containerIn(before?.task)?.image === containerIn(after.task)?.image
  // An admin's `service update` sends the deployer's own label back, so that label proves nothing.
  const isEdited = writer === ADMIN && isDeployersSpec(after)
  return {
    image: isSameImage && (isEdited || !isImageOfFile(after)) ? image : [],
    paths: listKeptPaths(before, after).length > 0 ? paths : [],
  }
}

/** Returns whether the spec has the image that its writer's file names. Without a file, the writer has named it directly. */
function isImageOfFile({ annotations, task }: ServiceSpec): boolean {
  const named = annotations?.labels[IMAGE_LABEL]
  if (named === undefined) return true
  const [name = '', digest] = (containerIn(task)?.image ?? '').split('@')
  const [, namedDigest] = named.split('@')
  return namedDigest === undefined ? taggedImage(named) === taggedImage(name) : namedDigest === digest
}

/** Returns the sources of the mounts in both specs that a relative path can stand for (compose/project-paths.ts). */
export function listKeptPaths(before: ServiceSpec | undefined, after: ServiceSpec): readonly string[] {
  const directoryPrefix = `${stackOwning({ spec: after })}_${DIRECTORY_VOLUME_WORD}-`
  const earlier = new Set(containerIn(before?.task)?.mounts.map(({ source }) => source))
  return (containerIn(after.task)?.mounts ?? [])
    .filter(({ type, source }) => type === MountType.BIND || `${source}-`.startsWith(directoryPrefix))
    .map(({ source }) => source)
    .filter((source) => earlier.has(source))
}

/** Returns the spec as it is stored: with these earlier authors, and with its writer if that is a deployer. */
export function withAuthors<S extends ServiceSpec>(
  facts: WholeStore,
  spec: S,
  writer: string,
  earlier: SpecAuthors,
): S {
  if (!recordsAuthors(facts) || stackOwning({ spec }) === '') return spec
  const withWriter = (authors: readonly string[]): readonly string[] =>
    [...new Set([...authors, writer])].filter((author) => author !== ADMIN)
  return { ...spec, authors: { image: withWriter(earlier.image), paths: withWriter(earlier.paths) } }
}
