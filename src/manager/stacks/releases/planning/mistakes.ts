/** Asks for consent to a deployment that looks like a mistake. An ordinary deployment must raise no question. */
import { ReleaseOrigin, ReleaseState, type Release, type Service } from '../../../../../proto/gen/objects.ts'
import type { OpenPorts, DesiredStack } from '../../../../../proto/gen/releases.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import type { ReleaseProject } from '../../../../shared/api-types/releases.ts'
import { hostsOf, listNewRoutedPorts, parseRoutes } from '../../../../shared/http-routes/index.ts'
import { isOtherProject } from '../../../../shared/releases/projects.ts'
import { isPreview } from '../../../facts/previews.ts'
import { listServices } from '../../../facts/stack-index.ts'
import type { ReadView } from '../../../store/index.ts'
import type { Draft } from './draft.ts'
import { contentOf, hasTakenEffect, isPreparatory, isWrite, listReleases } from '../model/records.ts'
import { hasEverWorked, hasLiveChanges } from '../model/unverified.ts'
import { readRecord } from '../model/variable-record.ts'

/**
 * Adds a question for each likely mistake. Call this after the new services are written to the draft.
 * @param existing the stack's services before the release
 */
export function askAboutMistakes(
  draft: Draft,
  desired: DesiredStack,
  existing: readonly Service[],
  openPorts: readonly OpenPorts[],
): void {
  const { view, stack } = draft.writer
  if (isPreview(view, stack) || existing.length === 0) return
  if (desired.projectJson !== undefined) askAboutDirectory(draft, JSON.parse(desired.projectJson) as ReleaseProject)
  if (desired.sources.length > 0) askAboutFirstDeployment(draft, existing)
  const before = existing.flatMap(listRoutes)
  const after = listServices(view, stack).flatMap(listRoutes)
  // The other services have no visitors to lose, and their wrong domain or port may be what the user corrects.
  const proven = existing.filter((service) => hasEverWorked(view, stack, service))
  askAboutDomains(draft, proven.flatMap(listRoutes), after)
  askAboutOldServices(draft, desired, before, after)
  for (const service of proven) askAboutPorts(draft, service, openPorts)
}

/**
 * Asks if the first deployment of a stack changes its running services. `docker stack deploy` ignores many keys, or
 * reads them differently, so the same file may now publish a route or change a password.
 */
function askAboutFirstDeployment(draft: Draft, existing: readonly Service[]): void {
  const { view, stack } = draft.writer
  const existingNames = new Set(existing.map(nameOf))
  const changed = draft.changes
    .filter(({ Kind, Fields = [] }) => ['service', 'job'].includes(Kind) && Fields.length > 0)
    .filter(({ Name }) => existingNames.has(Name) && !wasDeployed(view, stack, Name))
  if (changed.length === 0) return
  const services = changed.map(({ Name, Fields = [] }) => ({ name: Name, fields: Fields.map(({ Field }) => Field) }))
  draft.report({ kind: 'first-deployment', stack, services })
}

/** Returns whether a release has deployed the whole stack from its files, or at least this service. */
function wasDeployed(view: ReadView, stack: string, service: string): boolean {
  const releases = listReleases(view, stack)
  const covers = ({ origin, selection, steps }: Release): boolean =>
    selection ? steps.some((step) => isWrite(step) && step.name === service) : origin === ReleaseOrigin.DEPLOY
  if (releases.some(covers)) return true
  // Other releases may have displaced the last deployment from the history, but they carry its variables.
  const records = releases.flatMap((release) => readRecord(contentOf(view, release)) ?? [])
  const groups = records.flatMap((record) => [record, ...(record.earlier ?? [])])
  return groups.some(({ Services }) => Services.some(({ Name }) => Name === service))
}

function askAboutDirectory(draft: Draft, project: ReleaseProject): void {
  const { view, stack } = draft.writer
  const effective = listReleases(view, stack).filter((release) => hasTakenEffect(view, release))
  const [json] = effective.flatMap((release) => contentOf(view, release).projectJson ?? [])
  const running = json === undefined ? project : (JSON.parse(json) as ReleaseProject)
  if (isOtherProject(running, project)) {
    draft.report({
      kind: 'other-project',
      stack,
      directory: project.Folder,
      runningDirectory: running.Folder,
      services: listServices(view, stack).map(nameOf),
    })
    return
  }
  // The client has looked for the same commit: see `StackSpecs.Commit`.
  const hasRun = (each: Release): boolean =>
    each.state === ReleaseState.COMPLETE || (each.state === ReleaseState.FAILED && hasLiveChanges(view, each))
  const release = listReleases(view, stack).find((each) => each.commit !== '' && !isPreparatory(each) && hasRun(each))
  if (release === undefined || !project.LacksCommit) return
  const { commit, commitSubject: subject, commitAuthor: author = '' } = release
  draft.report({ kind: 'missing-commit', stack, commit, subject, author })
}

/** One alternative of a router's rule. */
interface Route {
  readonly service: string
  readonly hosts: readonly string[]
  /** The same for routes that match the same requests. */
  readonly key: string
}

export function listRoutes(of: Service): readonly Route[] {
  const service = nameOf(of)
  // The port does not matter here.
  const { routers } = parseRoutes(service, of.spec?.annotations?.labels ?? {}, [1])
  return routers.flatMap(({ terms }) =>
    terms.map((term) => ({ service, hosts: hostsOf([term]), key: JSON.stringify(term) })),
  )
}

function askAboutDomains(draft: Draft, before: readonly Route[], after: readonly Route[]): void {
  const listHosts = (routes: readonly Route[]): ReadonlySet<string> => new Set(routes.flatMap(({ hosts }) => hosts))
  for (const host of listHosts(before).difference(listHosts(after)))
    draft.report({ kind: 'lost-domain', stack: draft.writer.stack, host })
}

/**
 * Asks if a service that is no longer in the file would share its route with another service. Without `--prune`, a
 * renamed service keeps running beside its successor.
 */
function askAboutOldServices(
  draft: Draft,
  desired: DesiredStack,
  before: readonly Route[],
  after: readonly Route[],
): void {
  const inFile = new Set([...desired.services.map(({ name }) => name), ...draft.omitted])
  const known = new Set(before.map(({ service, key }) => `${service} ${key}`))
  const added = after.filter(({ service, key }) => !known.has(`${service} ${key}`))
  const successors = new Map(added.map(({ service, key }) => [key, service]))
  const shared = after.filter(({ service, key }) => !inFile.has(service) && successors.has(key))
  const successorByService = new Map(shared.map(({ service, key }) => [service, successors.get(key) ?? '']))
  for (const [service, successor] of successorByService) draft.report({ kind: 'old-service', service, successor })
}

/**
 * Asks if a route would lead to a port on which the running tasks do not listen. The new port applies to those tasks
 * immediately, so visitors would get errors long before the release notices.
 */
function askAboutPorts(draft: Draft, before: Service, openPorts: readonly OpenPorts[]): void {
  const { view } = draft.writer
  const open = openPorts.find(({ serviceId }) => serviceId === before.id)?.ports
  if (open === undefined) return
  const added = listNewRoutedPorts(before.spec, view.get('service', before.id)?.spec)
  const closed = added.find((port) => !open.includes(port))
  if (closed === undefined) return
  draft.report({ kind: 'closed-port', service: nameOf(before), port: closed, openPorts: open })
}
