/** Asks before a deployment that is evidently a mistake. An ordinary one must get no question. */
import { ReleaseState, type Service } from '../../../../proto/gen/objects.ts'
import type { OpenPorts, WantedStack } from '../../../../proto/gen/releases.ts'
import { nameOf } from '../../../shared/access/index.ts'
import { shortCommit } from '../../../shared/api-types/git.ts'
import type { ReleaseProject } from '../../../shared/api-types/releases.ts'
import { hostsOf, listNewRoutedPorts, parseRoutes } from '../../../shared/http-routes/index.ts'
import { listServices } from '../../stack-index.ts'
import type { Draft } from './draft.ts'
import { contentOf, listReleases } from './records.ts'

/** A project in a directory of another name is the same if at least this share of its marks are. */
const SAME_PROJECT_SHARE = 2 / 3
/** The same in a directory of the same name, such as `deploy`. There, a tiny project may change completely. */
const SAME_DIRECTORY_SHARE = 1 / 4
const MIN_MARKS = 5

/** Call this when the draft has the new services. @param existing the stack's services before */
export function askAboutMistakes(
  draft: Draft,
  wanted: WantedStack,
  existing: readonly Service[],
  openPorts: readonly OpenPorts[],
): void {
  const { view, stack } = draft.writer
  const isPreview = view.byName('gitSource', stack).length > 0
  if (isPreview || existing.length === 0) return
  if (wanted.projectJson !== undefined) askAboutDirectory(draft, JSON.parse(wanted.projectJson) as ReleaseProject)
  const before = existing.flatMap(listRoutes)
  const after = listServices(view, stack).flatMap(listRoutes)
  askAboutDomains(draft, before, after)
  askAboutOldServices(draft, wanted, before, after)
  for (const service of existing) askAboutPorts(draft, service, openPorts)
}

function askAboutDirectory({ writer: { view, stack }, questions }: Draft, project: ReleaseProject): void {
  const complete = listReleases(view, stack).filter(({ state }) => state === ReleaseState.COMPLETE)
  const [json] = complete.flatMap((release) => contentOf(view, release).projectJson ?? [])
  const running = json === undefined ? project : (JSON.parse(json) as ReleaseProject)
  if (isOtherProject(running, project)) {
    const Text = `${stack} was deployed from the directory ${running.Folder}, and this one seems to be another project, which would replace it`
    questions.push({
      ID: 'other-project',
      Text,
      facts: [project.Folder, ...listServices(view, stack).map(nameOf).sort()],
    })
    return
  }
  const release = complete.find(({ commit }) => commit !== '')
  if (release === undefined || !project.LacksCommit) return
  const subject =
    release.commitSubject === undefined ? '' : ` ("${release.commitSubject}" by ${release.commitAuthor ?? ''})`
  const Text = `${stack} runs the commit ${shortCommit(release.commit)}${subject}, which this checkout lacks. Its changes would be lost, so pull or merge it first`
  questions.push({ ID: 'missing-commit', Text })
}

/** One directory often has more files than the other, so the smaller one is the measure. */
function isOtherProject(running: ReleaseProject, project: ReleaseProject): boolean {
  const common = new Set(running.Marks).intersection(new Set(project.Marks))
  const count = Math.min(running.Marks.length, project.Marks.length)
  if (running.Folder === project.Folder) return count >= MIN_MARKS && common.size <= count * SAME_DIRECTORY_SHARE
  return common.size < count * SAME_PROJECT_SHARE
}

/** One alternative of a router's rule. */
interface Route {
  readonly service: string
  readonly hosts: readonly string[]
  /** The same for routes that match the same requests. */
  readonly key: string
}

function listRoutes(of: Service): readonly Route[] {
  const service = nameOf(of)
  // The port does not matter here.
  const { routers } = parseRoutes(service, of.spec?.annotations?.labels ?? {}, [1])
  return routers.flatMap(({ terms }) =>
    terms.map((term) => ({ service, hosts: hostsOf([term]), key: JSON.stringify(term) })),
  )
}

function askAboutDomains({ writer, questions }: Draft, before: readonly Route[], after: readonly Route[]): void {
  const listHosts = (routes: readonly Route[]): ReadonlySet<string> => new Set(routes.flatMap(({ hosts }) => hosts))
  for (const host of listHosts(before).difference(listHosts(after)))
    questions.push({ ID: `lost-domain:${host}`, Text: `${writer.stack} would no longer have a route for ${host}` })
}

/** Without `--prune`, a renamed service keeps running beside its successor. */
function askAboutOldServices(
  { questions }: Draft,
  wanted: WantedStack,
  before: readonly Route[],
  after: readonly Route[],
): void {
  const inFile = new Set(wanted.services.map(({ name }) => name))
  const known = new Set(before.map(({ service, key }) => `${service} ${key}`))
  const added = after.filter(({ service, key }) => !known.has(`${service} ${key}`))
  const successors = new Map(added.map(({ service, key }) => [key, service]))
  const shared = after.filter(({ service, key }) => !inFile.has(service) && successors.has(key))
  for (const [old, key] of new Map(shared.map((route) => [route.service, route.key]))) {
    const Text = `${old} is not in the file, but would keep running, and get visitors of ${successors.get(key) ?? ''}; --prune removes it`
    questions.push({ ID: `old-service:${old}`, Text })
  }
}

/** A route's port changes at once, also for the tasks that run. Visitors would get errors long before a release notices. */
function askAboutPorts({ writer: { view }, questions }: Draft, before: Service, openPorts: readonly OpenPorts[]): void {
  const open = openPorts.find(({ serviceId }) => serviceId === before.id)?.ports
  if (open === undefined) return
  const added = listNewRoutedPorts(before.spec, view.get('service', before.id)?.spec)
  const closed = added.find((port) => !open.includes(port))
  if (closed === undefined) return
  const name = nameOf(before)
  const fact = open.length === 0 ? 'accept no connections from outside' : `listen on port ${Math.min(...open)}`
  const Text = `a route of ${name} would lead to port ${closed}, but its running tasks ${fact}. Visitors would get status 503 until a task opens port ${closed}`
  questions.push({ ID: `closed-port:${name}`, Text })
}
