/** Describes the state of a stack's repository, for the Engine API and `essaim status`. */
import { ReleaseOrigin } from '../../../../proto/gen/objects.ts'
import type { GitBranch, GitSource, Service, ServiceSpec } from '../../../../proto/gen/objects.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import type {
  CommitOutcome,
  FollowedBranch,
  GitPlan,
  GitSettings,
  StackGit,
  StackSettingsJson,
} from '../../../shared/api-types/git.ts'
import { WEBHOOK_PATH } from '../../../shared/api-types/swarm.ts'
import type { GitFacts } from '../../../shared/problems/index.ts'
import { contentOf, isInProgress, isSameVersion, listReleases, specLeftBy } from '../releases/model/records.ts'
import { replicasOf, runsOnce, withContainer } from '../releases/model/specs.ts'
import { containerOf, isAutomationPaused } from '../../facts/service-state.ts'
import type { ReadView } from '../../store/index.ts'
import { listServices } from '../../facts/stack-index.ts'
import { findPreviewSource } from '../../facts/previews.ts'
import { isPreviewBranch } from './branches.ts'
import { formatFingerprint } from './deploy-key.ts'

/** Shown to viewers instead of the real error, which quotes git and the repository's server. */
const HIDDEN_ERROR = "the stack's deployers can read why"

/**
 * Converts a git source to the Engine API's JSON.
 * @param deploys false for a user who may only view the stack
 */
export function toGitJson(view: ReadView, source: GitSource, deploys: boolean): StackGit {
  const { publicKey, hostKey, error, statusError } = source
  return {
    Stack: source.id,
    ...toPublicSettings(source),
    ...(publicKey && { DeployKey: publicKey }),
    ...(hostKey && { HostKey: formatFingerprint(hostKey) }),
    ...(deploys && { WebhookPath: `${WEBHOOK_PATH}${source.webhookId}/${source.webhookToken}` }),
    ...(error && { Error: deploys ? error : HIDDEN_ERROR }),
    ...(statusError && { StatusError: deploys ? statusError : HIDDEN_ERROR }),
    ...(isAutomationPaused(view) && { Paused: true }),
    Drift: findDrift(view, source),
    Branches: source.branches.map((branch) => toBranchJson(branch, stateOf(view, source, branch), deploys)),
  }
}

function toPublicSettings(source: GitSource): Omit<GitSettings, 'HostKey' | 'CA' | 'WebURL'> {
  const { previews } = source
  return {
    URL: source.url,
    Branch: source.branch,
    Files: source.files,
    AdminRights: source.adminRights,
    HasToken: source.token !== '',
    Registries: Object.keys(source.registryAuth),
    ...(previews && {
      Previews: {
        Pattern: previews.pattern,
        Domain: previews.domain,
        Limit: previews.limit,
        SleepMs: previews.sleepMs,
        ExpireMs: previews.expireMs,
        DataFrom: previews.dataFrom,
        MemoryBytes: previews.memoryBytes,
      },
    }),
  }
}

const toGitSettings = (source: GitSource): GitSettings => ({
  ...toPublicSettings(source),
  HostKey: source.hostKey,
  CA: source.caPem,
  WebURL: source.webUrl,
})

export function toGitPlan(current: GitSource, next: GitSource): GitPlan {
  const domains = Object.keys({ ...current.registryAuth, ...next.registryAuth })
  return {
    ...toGitSettings(next),
    ChangesToken: current.token !== next.token,
    ChangedRegistries: domains.filter((domain) => current.registryAuth[domain] !== next.registryAuth[domain]),
  }
}

export function listStackSettings(view: ReadView): readonly StackSettingsJson[] {
  const names = new Set([...view.list('stackSettings'), ...view.list('gitSource')].map(({ id }) => id))
  const stacks = [...names].filter((name) => findPreviewSource(view, name) === undefined)
  return stacks.map((Name) => {
    const source = view.get('gitSource', Name)
    const Contained = view.get('stackSettings', Name)?.contained
    return { Name, ...(Contained !== undefined && { Contained }), ...(source?.url && { Git: toGitSettings(source) }) }
  })
}

function toBranchJson(branch: GitBranch, State: FollowedBranch['State'], deploys: boolean): FollowedBranch {
  const { name, stack, commit, subject, handledAtMs, release, url, error, warnings } = branch
  return {
    Name: name.replace(/^:.*/, ''),
    Stack: stack,
    State,
    ...(commit && { Commit: commit, Subject: subject, HandledAt: new Date(handledAtMs).toISOString() }),
    ...(release > 0 && { Release: release }),
    ...(url && { URL: url }),
    ...(deploys && error && { Error: error }),
    Warnings: deploys ? warnings : [],
  }
}

function stateOf(view: ReadView, source: GitSource, branch: GitBranch): FollowedBranch['State'] {
  const { stack, head, commit, removing } = branch
  const outcome = branch.outcome as CommitOutcome
  if (removing) return 'removing'
  if (stack === '') return head === commit ? 'expired' : 'waiting'
  if (head !== commit && (outcome !== 'running' || commit === ''))
    return listServices(view, stack).some(({ stop }) => stop !== undefined) ? 'stopped' : 'pending'
  const isGood = outcome === 'complete' || outcome === 'unchanged'
  return isGood && isPreviewBranch(source, branch) && isAsleep(listServices(view, stack)) ? 'sleeping' : outcome
}

const isAsleep = (services: readonly Service[]): boolean =>
  services.some(({ scaling }) => scaling !== undefined) && services.every(({ scaling }) => !scaling?.replicas)

/** Returns the services that have changed since the last release from git. Automatic changes do not count. */
function findDrift(view: ReadView, { id, branches }: GitSource): readonly string[] {
  const number = branches.find(({ stack }) => stack === id)?.release ?? 0
  const releases = listReleases(view, id)
  if (number === 0 || releases[0] === undefined || isInProgress(releases[0])) return []
  const current = new Map(listServices(view, id).map((service) => [nameOf(service), service]))
  const release = releases.find((each) => each.number === number)
  if (release === undefined) {
    // Ten later releases have pushed that release out of the history. They may all be image updates, which are not
    // drift.
    const names = releases.flatMap(({ steps }) => steps.map(({ name }) => name))
    return [...new Set(names)].filter((name) => name !== '' && current.get(name)?.imageUpdate === undefined).sort()
  }
  const left = new Map(contentOf(view, release).services.map((entry) => [entry.name, specLeftBy(release, entry)]))
  // Applying variables is not drift: deploying the same commit now would give the same specs.
  const applied = releases.filter((each) => each.number > number && each.origin === ReleaseOrigin.VARIABLES)
  for (const each of applied.toReversed()) {
    const changed = contentOf(view, each).services.filter(
      ({ name, before }) => before && isSameVersion(before, left.get(name)),
    )
    for (const entry of changed) left.set(entry.name, specLeftBy(each, entry))
  }
  const names = new Set([...left.keys(), ...current.keys()])
  return [...names].filter((name) => hasDrifted(current.get(name), left.get(name))).sort()
}

/**
 * Returns whether a service differs from its deployed spec, apart from automatic image updates.
 * @param deployed undefined if the service did not exist after the release
 */
function hasDrifted(service: Service | undefined, deployed: ServiceSpec | undefined): boolean {
  if (service?.spec === undefined) return deployed !== undefined
  // A job that somebody ran manually is not drift, because the stack still serves the same code.
  if (deployed === undefined) return !runsOnce(service.spec)
  const image = containerOf(service.spec)?.image ?? ''
  const expected = service.imageUpdate === undefined ? deployed : withContainer(deployed, { image })
  return !isSameVersion(expected, service.spec) || replicasOf(expected) !== replicasOf(service.spec)
}

export function listGitFacts(view: ReadView): readonly GitFacts[] {
  return [...view.list('gitSource')].map((source) => ({
    stack: source.id,
    url: source.url,
    error: source.error,
    branch: source.branches.find(({ stack }) => stack === source.id),
    drift: findDrift(view, source),
    previews: source.branches.flatMap((branch) => (isPreviewBranch(source, branch) ? branch.stack : [])),
  }))
}
