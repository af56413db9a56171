/**
 * Prevents privilege escalation through a release. A release runs with its user's permissions, but another user may
 * have chosen a variable, an image, a mount, or the data of a secret or config. docs/design/access.md explains the
 * rules.
 */
import { isDeepStrictEqual } from 'node:util'
import {
  ReleaseState,
  Service,
  type Config,
  type ReleaseService,
  type ServiceSpec,
  type SpecAuthors,
} from '../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../proto/gen/releases.ts'
import {
  ADMIN,
  formatAuthor,
  hasDeployers,
  imagesIn,
  inheritAuthors,
  isAdminsSpec,
} from '../../../shared/access/index.ts'
import { listKeptPaths, mayAuthorReach, mayAuthorRun, nameOf, readAuthors } from '../../../shared/access/index.ts'
import { mayAuthorWrite, stackAccountId, UNKNOWN_AUTHOR, withAuthors } from '../../../shared/access/index.ts'
import { conflict, failedPrecondition } from '../../../shared/base/errors.ts'
import { ownerOf } from '../../../shared/base/stack-labels.ts'
import { toAuthorField } from '../../control/authors.ts'
import { readVariableAuthors } from '../../control/variables.ts'
import { containerOf } from '../../service-state.ts'
import type { ReadView } from '../../store/index.ts'
import type { Draft } from './draft.ts'
import { baseNameOf, FILE_KINDS, referencesOf, type PayloadKind } from './plan-files.ts'
import type { ServicePlan } from './plan-services.ts'
import { contentOf, isWrite, listReleases, releaseId } from './records.ts'
import { askAboutVariableAuthors } from './variables/authors.ts'

type Written = ReleaseService & { readonly spec: ServiceSpec }

interface AuthorCheck {
  readonly draft: Draft
  readonly desired: DesiredStack
  readonly plan: ServicePlan
  /** The number of the release to roll back to; 0 for a deployment, or a release that only applies variables. */
  readonly rollbackTo: number
}

/** A part of a service that was chosen by an author with fewer permissions than the service has. */
interface Influence {
  readonly author: string
  /** Such as `its image app:1`. */
  readonly part: string
  /** Changes if the author replaces the part without renaming it, which invalidates earlier consent. */
  readonly version?: string
}

/**
 * Asks the user about each service that has more permissions than one of its authors. Returns the plan's services with
 * their authors recorded. The user becomes the author of each confirmed part, so nobody is asked twice.
 * @throws failed-precondition `deployer-inputs`; conflict `variables-changed`
 */
export function checkAuthors(check: AuthorCheck): readonly ReleaseService[] {
  const { draft, plan } = check
  const names = new Set(plan.steps.filter(isWrite).map(({ name }) => name))
  const isWritten = (entry: ReleaseService): entry is Written => entry.spec !== undefined && names.has(entry.name)
  requireCurrentVariables(check)
  requireOwnInputs(check)
  if (draft.kind === 'desired') checkVariables(draft, plan.services.filter(isWritten))
  recordTemplateAuthor(draft)
  return plan.services.map((entry) => (isWritten(entry) ? { ...entry, spec: checkService(check, entry) } : entry))
}

/**
 * Returns whether the author could gain permissions through this release. Nobody gains through a release by the stack's
 * account, because all deployers of the stack already have that account's permissions.
 */
function mayGain({ writer: { deployerId, stack } }: Draft, author: string): boolean {
  return author !== deployerId && deployerId !== stackAccountId(stack)
}

/**
 * Checks that the variables have not changed since the client read them. Otherwise the request could contain a
 * deployer's value whose author the store no longer records.
 */
function requireCurrentVariables({ draft, desired }: AuthorCheck): void {
  const { view, stack } = draft.writer
  const version = view.get('stackVariables', stack)?.meta?.version
  if (desired.variablesVersion !== undefined && desired.variablesVersion !== version)
    throw conflict('variables-changed', `the variables of ${stack} have changed during this deployment; deploy again`)
}

/**
 * Refuses to build from files that another deployer has uploaded. The dashboard reuses the Dockerfiles and contexts of
 * an earlier release, and its user cannot review them.
 */
function requireOwnInputs({ draft, desired, plan }: AuthorCheck): void {
  if (desired.inputsFrom === undefined) return
  const { view, stack } = draft.writer
  const id = releaseId(stack, desired.inputsFrom)
  const releaseAuthor = view.get('release', id)?.deployerId ?? UNKNOWN_AUTHOR
  for (const { service } of plan.builds.filter(({ image }) => image === '')) {
    const spec = contentOf(view, { id }).services.find(({ name }) => name === service)?.spec
    const authors = [releaseAuthor, ...readAuthors(view, spec).image]
    const author = authors.find((each) => each !== ADMIN && mayGain(draft, each))
    if (author === undefined) continue
    const problem = `${service} needs a new build, but its files are those of ${formatAuthor(view, author)}`
    throw failedPrecondition('deployer-inputs', `${problem}; deploy it from its directory with "essaim stack deploy"`)
  }
}

/**
 * Asks about variables that deployers have set. An admin is asked whatever the resulting specs are, because a variable
 * can select inputs that no spec shows, such as a base image or a file on the admin's machine.
 */
function checkVariables(draft: Draft, written: readonly Written[]): void {
  const { view, deployerId } = draft.writer
  if (deployerId === ADMIN) {
    adoptDeployedVariables(draft)
    askAboutVariableAuthors(draft)
    return
  }
  const isTrusted = (author: string): boolean =>
    !mayGain(draft, author) || written.every(({ spec }) => mayAuthorReach(view, author, spec))
  askAboutVariableAuthors(draft, isTrusted)
}

/**
 * Treats the variables of a `--git-admin` stack as confirmed if the stack already runs with them. Before feature level
 * 8, deployers could set the variables of such a stack.
 */
function adoptDeployedVariables(draft: Draft): void {
  const { view, stack } = draft.writer
  const variables = view.get('stackVariables', stack)
  if (variables?.meta === undefined || variables.changedByDeployers.length === 0) return
  if (view.get('gitSource', stack)?.adminRights !== true) return
  const { version, updatedAtMs } = variables.meta
  if (!wasDeployedSince(view, stack, updatedAtMs)) return
  draft.prepare('variables', (actor) => {
    const current = actor.view.get('stackVariables', stack)
    if (current?.meta?.version === version)
      actor.view.update('stackVariables', { ...current, changedByDeployers: [], authors: {} })
  })
}

function wasDeployedSince(view: ReadView, stack: string, sinceMs: number): boolean {
  const branch = view.get('gitSource', stack)?.branches.find((each) => each.stack === stack)
  const release = view.get('release', releaseId(stack, branch?.release ?? 0))
  if (release?.deployerId !== ADMIN || release.state !== ReleaseState.COMPLETE) return false
  return (release.meta?.createdAtMs ?? 0) > sinceMs
}

function checkService(check: AuthorCheck, entry: Written): ServiceSpec {
  const { draft } = check
  const { view, deployerId } = draft.writer
  const { name, spec } = entry
  const basis = findBasis(check, entry)
  const authors = findAuthors(check, entry, basis)
  const paths = listKeptPaths(basis, spec)
  const [image = '', digest = ''] = (imagesIn(spec.task)[0] ?? '').split('@')
  const ofImage = authors.image.filter((author) => mayGain(draft, author) && !mayAuthorRun(view, author, spec))
  const ofPaths = authors.paths.filter((author) => mayGain(draft, author) && !mayAuthorReach(view, author, spec))
  const references = draft.isRollback ? listRedirectedReferences(draft, spec, basis) : []
  askAbout(draft, name, [
    ...ofImage.map((author) => ({ author, part: `its image ${image}`, version: digest })),
    ...ofPaths.flatMap((author) => paths.map((path) => ({ author, part: `its mount of ${path}` }))),
    ...ofImage.flatMap((author) => references.map((part) => ({ author, part }))),
    ...checkTemplates(draft, entry),
    ...FILE_KINDS.flatMap((kind) => checkFiles(check, kind, spec, basis)),
  ])
  return withAuthors(spec, deployerId, {
    image: authors.image.filter((author) => !ofImage.includes(author)),
    paths: authors.paths.filter((author) => !ofPaths.includes(author)),
  })
}

/**
 * Returns the parts of a service that need consent because they come from deployers' templates or values. Nobody has
 * reviewed the expanded templates, and they can even define routes. So each author must be allowed to write the whole
 * spec.
 */
function checkTemplates(draft: Draft, { name, spec, before }: Written): readonly Influence[] {
  const { view } = draft.writer
  const others = (draft.variableAuthors.get(name) ?? []).filter((author) => mayGain(draft, author))
  if (others.length === 0) return []
  // The service may be missing, because `pre_start` jobs have already been removed from the draft.
  const [service = Service.create()] = view.byName('service', name)
  return others.flatMap((author) => {
    const unproven = draft.kind === 'variables' ? listUnprovenParts(draft, author, { before, spec }) : []
    const isAllowed = mayAuthorWrite(view, author, service, { before, spec })
    const parts = isAllowed ? unproven : ['its variables, or what is made of them']
    return parts.map((part) => ({ author, part, version: findValuesVersion(draft, author) }))
  })
}

/** Returns the version of the stack's variables if the author has chosen one of them, and otherwise ''. */
function findValuesVersion({ writer: { view, stack } }: Draft, author: string): string {
  const variables = view.get('stackVariables', stack)
  if (variables === undefined || ![...readVariableAuthors(variables).values()].includes(author)) return ''
  return String(variables.meta?.version)
}

/**
 * Returns the new images and networks that the author may not be allowed to use. The release resolves images and
 * creates networks with its user's permissions, not the author's. Images are compared by digest, because nodes find
 * them by digest under any name.
 */
function listUnprovenParts(
  { writer: { view, stack }, created, imageProofs }: Draft,
  author: string,
  { before, spec }: Pick<Written, 'before' | 'spec'>,
): readonly string[] {
  const toIdentity = (image: string): string => image.replace(/.*@/, '')
  const entries = listReleases(view, stack).flatMap((release) => contentOf(view, release).services)
  const released = [before, ...entries.map((entry) => entry.spec)].flatMap((each) => imagesIn(each?.task))
  const proven = imageProofs.filter((proof) => proof.author === author).map(({ image }) => image)
  const allowed = new Set([...released, ...proven].map(toIdentity))
  const images = imagesIn(spec.task).filter((image) => !allowed.has(toIdentity(image)))
  const networks = created.flatMap(({ id }) => view.get('network', id) ?? [])
  return [...images.map((image) => `the image ${image}`), ...networks.map((each) => `the network ${nameOf(each)}`)]
}

/** Records a deployer as the author of the secrets and configs that the leader generates from its templates. */
function recordTemplateAuthor(draft: Draft): void {
  const author = [...draft.variableAuthors.values()].flat().find((each) => mayGain(draft, each))
  if (author === undefined) return
  for (const kind of FILE_KINDS) {
    const files = draft.created.flatMap(({ id }) => draft.writer.view.get(kind, id) ?? [])
    for (const file of files) setFileAuthor(draft, kind, file, author)
  }
}

/** Returns the stored spec from which the new spec inherits parts. A `pre_start` job inherits from its service. */
function findBasis({ draft, plan, rollbackTo }: AuthorCheck, { name, preStartOf }: Written): ServiceSpec | undefined {
  const { view, stack } = draft.writer
  if (rollbackTo === 0) return plan.services.find((each) => each.name === (preStartOf || name))?.before
  return contentOf(view, { id: releaseId(stack, rollbackTo) }).services.find((each) => each.name === name)?.spec
}

function findAuthors(
  { draft, plan }: AuthorCheck,
  { name, spec }: Written,
  basis: ServiceSpec | undefined,
): SpecAuthors {
  const { view, deployerId } = draft.writer
  if (draft.isRollback) return spec.authors ?? readAuthors(view, basis)
  if (draft.kind === 'variables') return addVariableAuthors(draft, name, spec, basis)
  const inherited = inheritAuthors(view, deployerId, basis, spec)
  const [image] = imagesIn(spec.task)
  const build = plan.builds.find((each) => each.name === image || each.image === image)
  if (build === undefined) return inherited
  return { ...inherited, image: build.author === undefined ? [] : [build.author] }
}

/**
 * Returns a service's authors after new variables are applied. A changed image or mount is attributed to the authors of
 * the templates and of the values.
 */
function addVariableAuthors(
  draft: Draft,
  name: string,
  spec: ServiceSpec,
  basis: ServiceSpec | undefined,
): SpecAuthors {
  const { image, paths } = readAuthors(draft.writer.view, basis)
  const authors = draft.variableAuthors.get(name) ?? []
  const keepsMounts = isDeepStrictEqual(containerOf(spec)?.mounts, containerOf(basis)?.mounts)
  return {
    image: containerOf(spec)?.image === containerOf(basis)?.image ? image : authors,
    paths: keepsMounts ? paths : [...new Set([...paths, ...authors])],
  }
}

/**
 * Describes the references that now resolve to a different object outside the stack. This can happen because a rollback
 * looks up secrets and networks by name or path, not by id.
 */
function listRedirectedReferences(
  { writer: { view, stack } }: Draft,
  spec: ServiceSpec,
  basis: ServiceSpec | undefined,
): readonly string[] {
  const listIds = (of: ServiceSpec | undefined): readonly string[] => [
    ...referencesOf('secret', of).map(({ objectId }) => objectId),
    ...(of?.task?.networks ?? []).map(({ target }) => target),
  ]
  return listIds(spec)
    .filter((id) => !listIds(basis).includes(id))
    .flatMap((id) => view.get('secret', id) ?? view.get('network', id) ?? [])
    .filter((object) => ownerOf(object.spec?.annotations?.labels) !== stack)
    .map((object) => `a name that now leads to ${nameOf(object)}, which does not belong to ${stack}`)
}

/**
 * Checks the authors of the stack's secrets and configs whose data is not in the request. These are external files,
 * kept files, and all files of a rollback.
 */
function checkFiles(
  { draft, desired }: AuthorCheck,
  kind: PayloadKind,
  spec: ServiceSpec,
  basis: ServiceSpec | undefined,
): readonly Influence[] {
  const { view, stack } = draft.writer
  const sent = new Set((kind === 'secret' ? desired.secrets : desired.configs).map((each) => nameOf({ spec: each })))
  const external = kind === 'secret' ? desired.externalSecrets : desired.externalConfigs
  const files = referencesOf(kind, spec)
    .flatMap(({ objectId }) => view.get(kind, objectId) ?? [])
    .filter((file) => ownerOf(file.spec?.annotations?.labels) === stack)
    .filter((file) => external.includes(nameOf(file)) || !sent.has(baseNameOf(file)))
  const influences: Influence[] = []
  for (const [author, own] of Map.groupBy(files, (file) => file.author ?? assumeAuthor(draft, kind, file, basis))) {
    if (!mayGain(draft, author) || mayAuthorReach(view, author, spec)) continue
    for (const file of own) {
      influences.push({ author, part: `the content of its ${kind} ${nameOf(file)}`, version: file.id })
      setFileAuthor(draft, kind, file, draft.writer.deployerId)
    }
  }
  return influences
}

/**
 * Returns the assumed author of a file that has no recorded author. In a stack with deployers this is `UNKNOWN_AUTHOR`,
 * unless an admin's service already mounts the file.
 */
function assumeAuthor(
  { writer: { view, stack } }: Draft,
  kind: PayloadKind,
  file: Config,
  basis: ServiceSpec | undefined,
): string {
  if (!hasDeployers(view, stack)) return ADMIN
  const isMounted = referencesOf(kind, basis).some(({ objectId }) => objectId === file.id)
  return basis !== undefined && isMounted && isAdminsSpec(view, basis) ? ADMIN : UNKNOWN_AUTHOR
}

/** Sets the author of a secret or config. Like every preparation, it takes effect only after the user consents. */
function setFileAuthor(draft: Draft, kind: PayloadKind, file: Config, author: string): void {
  draft.prepare(`${kind} ${nameOf(file)}`, ({ view }) => {
    const current = view.get(kind, file.id)
    if (current !== undefined) view.update(kind, { ...current, ...toAuthorField(current.spec?.annotations, author) })
  })
}

function askAbout({ writer, questions }: Draft, service: string, influences: readonly Influence[]): void {
  for (const { author, part, version = '' } of influences) {
    const verb = author === UNKNOWN_AUTHOR ? 'may have chosen' : 'has chosen'
    const Text = `${service} would have more permissions than its authors: ${formatAuthor(writer.view, author)} ${verb} ${part}`
    questions.push({ ID: `trust-deployer:${service}`, Text, facts: [author, part, version] })
  }
}
