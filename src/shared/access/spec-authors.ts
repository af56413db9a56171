/**
 * Tracks the authors of a service from one spec to the next.
 *
 * Clients can copy two parts from the running service instead of the Compose file: the image, and the mounts that came
 * from relative paths. These parts keep their authors.
 */
import { MountType, type ServiceSpec, type SpecAuthors } from '../../../proto/gen/objects.ts'
import { CONFINED_LABEL, DIRECTORY_VOLUME_WORD, IMAGE_LABEL } from '../base/stack-labels.ts'
import { taggedImage } from '../syntax/image-reference.ts'
import { ADMIN, hasDeployers, mayAuthorReach, UNKNOWN_AUTHOR } from './authors.ts'
import { containerIn } from './tasks.ts'
import { stackOwning, type WholeStore } from './users.ts'

const NOBODY: SpecAuthors = { image: [], paths: [] }

/**
 * Returns whether the spec has the label that the leader adds to every deployer's spec. An admin's `service update`
 * keeps the label, and an admin's deployment from a file removes it.
 */
export const isDeployersSpec = (spec: ServiceSpec | undefined): boolean =>
  CONFINED_LABEL in (spec?.annotations?.labels ?? {})

/**
 * Returns true if only an admin can have stored this spec. By storing it, the admin approved the objects that it uses,
 * including those without a recorded author.
 */
export const isAdminsSpec = (facts: WholeStore, spec: ServiceSpec): boolean =>
  !isDeployersSpec(spec) && !mayAuthorReach(facts, UNKNOWN_AUTHOR, spec)

/**
 * Returns the authors of a stored spec. If none are recorded and a deployer could have written the spec, the author is
 * `UNKNOWN_AUTHOR`.
 */
export function readAuthors(facts: WholeStore, spec: ServiceSpec | undefined): SpecAuthors {
  if (spec === undefined) return NOBODY
  if (spec.authors !== undefined) return spec.authors
  if (!hasDeployers(facts, stackOwning({ spec })) || isAdminsSpec(facts, spec)) return NOBODY
  return { image: [UNKNOWN_AUTHOR], paths: [UNKNOWN_AUTHOR] }
}

/** Returns the authors of the image and mounts that `after` keeps from the stored spec `before`. */
export function inheritAuthors(
  facts: WholeStore,
  writer: string,
  before: ServiceSpec | undefined,
  after: ServiceSpec,
): SpecAuthors {
  const { image, paths } = readAuthors(facts, before)
  const isSameImage = containerIn(before?.task)?.image === containerIn(after.task)?.image
  // An admin's `service update` sends the deployer's image label back unchanged, so the label does not prove that the
  // admin chose the image.
  const isEdited = writer === ADMIN && isDeployersSpec(after)
  return {
    image: isSameImage && (isEdited || !isImageOfFile(after)) ? image : [],
    paths: listKeptPaths(before, after).length > 0 ? paths : [],
  }
}

/**
 * Returns whether the spec's image matches the image in the writer's Compose file. Returns true if there is no file,
 * because the writer then named the image directly.
 */
function isImageOfFile({ annotations, task }: ServiceSpec): boolean {
  const named = annotations?.labels[IMAGE_LABEL]
  if (named === undefined) return true
  const [name = '', digest] = (containerIn(task)?.image ?? '').split('@')
  const [, namedDigest] = named.split('@')
  return namedDigest === undefined ? taggedImage(named) === taggedImage(name) : namedDigest === digest
}

/**
 * Returns the mount sources that both specs have and that may come from a relative path. See compose/project-paths.ts.
 */
export function listKeptPaths(before: ServiceSpec | undefined, after: ServiceSpec): readonly string[] {
  const directoryPrefix = `${stackOwning({ spec: after })}_${DIRECTORY_VOLUME_WORD}-`
  const earlier = new Set(containerIn(before?.task)?.mounts.map(({ source }) => source))
  return (containerIn(after.task)?.mounts ?? [])
    .filter(({ type, source }) => type === MountType.BIND || `${source}-`.startsWith(directoryPrefix))
    .map(({ source }) => source)
    .filter((source) => earlier.has(source))
}

/** Records the authors in a spec: the `earlier` authors, and the writer if it is a deployer. */
export function withAuthors<S extends ServiceSpec>(spec: S, writer: string, earlier: SpecAuthors): S {
  if (stackOwning({ spec }) === '') return spec
  const withWriter = (authors: readonly string[]): readonly string[] =>
    [...new Set([...authors, writer])].filter((author) => author !== ADMIN)
  return { ...spec, authors: { image: withWriter(earlier.image), paths: withWriter(earlier.paths) } }
}
