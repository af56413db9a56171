/** Records the authors of the objects that clients write one by one. Releases do that in stacks/releases/authors.ts. */
import type { Annotations, ServiceSpec } from '../../../proto/gen/objects.ts'
import { ADMIN, formatAuthor, inheritAuthors, isDeployersSpec, isScaling } from '../../shared/access/index.ts'
import { mayAuthorRun, withAuthors } from '../../shared/access/index.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import type { CallContext } from '../rpc/contract.ts'
import { containerOf } from '../service-state.ts'
import type { ReadView } from '../store/contract.ts'

export const authorOf = ({ caller }: CallContext): string => (caller.kind === 'user' ? caller.userId : ADMIN)

/** Returns the field `author` for a new secret or config. Outside a stack, only an admin can have created one. */
export function toAuthorField(annotations: Annotations | undefined, author: string): { readonly author?: string } {
  return ownerOf(annotations?.labels) !== '' ? { author } : {}
}

/**
 * Returns a client's spec with its authors.
 *
 * @param view the whole store
 * @throws failed-precondition `deployer-image` if a deployer's image would get more permissions than that deployer has
 */
export function recordAuthors<S extends ServiceSpec>(
  view: ReadView,
  writer: string,
  before: ServiceSpec | undefined,
  spec: S,
): S {
  if (isScaling(before, spec)) return { ...spec, authors: before?.authors }
  const inherited = inheritAuthors(view, writer, before, spec)
  // An admin who edits a deployer's service means that very service. An admin who deploys a file expects the file's
  // image.
  const isEdited = writer === ADMIN && isDeployersSpec(spec)
  if (!isEdited) requireTrustedImage(view, writer, inherited.image, spec)
  return withAuthors(spec, writer, inherited)
}

/** Docker's client keeps the running image with `--resolve-image changed`, and cannot answer a question. */
function requireTrustedImage(view: ReadView, writer: string, authors: readonly string[], spec: ServiceSpec): void {
  const author = authors.find((each) => each !== writer && !mayAuthorRun(view, each, spec))
  // A writer who lacks the permissions too gets the refusal that names the grant.
  if (author === undefined || !mayAuthorRun(view, writer, spec)) return
  const [image = ''] = (containerOf(spec)?.image ?? '').split('@')
  throw failedPrecondition(
    'deployer-image',
    `the service would have more permissions than ${formatAuthor(view, author)}, who has chosen its image ${image}; ` +
      'name the image that it should run, deploy with --resolve-image always, or confirm it in "essaim stack deploy"',
  )
}
