/** The routes of a stack's specs, plans and releases (Essaim only): see `api-types/routes/releases.ts`. */
import type { NetworkSpec } from '../../../../proto/gen/objects.ts'
import type { ReleaseReply, ReleaseRequest, ReleaseSelector } from '../../../../proto/gen/releases.ts'
import { hasRole } from '../../../shared/access/index.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import type { Mount } from '../../../shared/api-types/containers.ts'
import { clientTooOld } from '../../../shared/api-types/outdated-client.ts'
import type { Release, ReleaseContent, StackSpecs, SentRelease } from '../../../shared/api-types/releases.ts'
import { failedPrecondition, invalidArgument } from '../../../shared/base/errors.ts'
import { STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import { listUploadDigests } from '../../../shared/releases/uploads.ts'
import { clusterNetworks } from '../../convert/networks.ts'
import { serviceSpecToJson } from '../../convert/services.ts'
import { badRelease, checkDesiredStack, desiredStackFromJson } from '../../convert/releases.ts'
import type { ApiRoute } from '../../route.ts'
import { ownRoute, type Caller, type RouteCall } from '../../own-route.ts'
import { runDataChecks } from './data-checks.ts'
import { createRelease, findHostPaths, type HostDirectoryDeps } from './host-directories.ts'
import { findEmptyData } from './empty-data.ts'
import { readSharedNetwork, type SharedNetworkDeps } from '../networks.ts'
import { findOpenPorts } from './open-ports.ts'
import { sendWithPointFacts } from './point-facts.ts'
import { pinAll, rethrowFor, type ReleaseImageDeps } from './release-images.ts'
import { findSeedChanges, type SeedChangeDeps } from './seed-changes.ts'
import type { ServiceRouteDeps } from '../services.ts'
import type { ReleaseCaller } from './tag-lookups.ts'

export interface ReleaseRouteDeps extends ReleaseImageDeps, Pick<ServiceRouteDeps, 'localNetworkName'> {
  readonly networks: SharedNetworkDeps
  readonly peers: ReleaseImageDeps['peers'] & SeedChangeDeps['peers'] & HostDirectoryDeps['peers']
}

/** It is the start of names of services and networks. */
const STACK_NAME = /^[a-zA-Z\d][\w-]{0,60}$/

export function releaseRoutes(deps: ReleaseRouteDeps): readonly ApiRoute[] {
  const { control } = deps
  return [
    ownRoute('GET /stacks', (ctx) => readReply(control.listReleases(toSelector(ctx, {}), ctx.signal))),
    ownRoute('GET /stacks/{name}', (ctx) => readSpecs(deps, toSelector(ctx, ctx.params), ctx.signal)),
    ownRoute('GET /stacks/{name}/pending/variables', (ctx) =>
      readReply(control.getPendingVariables(toSelector(ctx, ctx.params), ctx.signal)),
    ),
    ownRoute('POST /stacks/{name}/plan', async (ctx) => {
      const plan = (request: ReleaseRequest): Promise<ReleaseReply> => control.planRelease(request, ctx.signal)
      return await readReply(sendWithPointFacts(deps.peers, await readRequest(ctx, deps), ctx.signal, plan))
    }),
    ownRoute('POST /stacks/{name}/releases', async (ctx) => {
      if (ctx.body.Run !== undefined) requireCommandSteps(ctx)
      return await readReply(createRelease(deps, await readRequest(ctx, deps), ctx.signal))
    }),
    ownRoute('GET /stacks/{name}/releases', (ctx) =>
      readReply(control.listReleases(toSelector(ctx, ctx.params), ctx.signal)),
    ),
    ownRoute('GET /stacks/{name}/releases/{number}', async (ctx) => {
      const selector = { ...toSelector(ctx, ctx.params), watches: ctx.query.watch }
      const release = await readReply<Release>(control.getRelease(selector, ctx.signal))
      if (release.Steps.some(({ Kind }) => Kind === 'command')) requireCommandSteps(ctx)
      return release
    }),
    ownRoute('GET /stacks/{name}/releases/{number}/content', (ctx) =>
      readReply(control.getReleaseContent(toSelector(ctx, ctx.params), ctx.signal)),
    ),
    ownRoute('POST /stacks/{name}/releases/{number}/cancel', (ctx) =>
      readReply(control.cancelRelease(toSelector(ctx, ctx.params), ctx.signal)),
    ),
    ownRoute('POST /stacks/{name}/releases/{number}/replace', (ctx) =>
      readReply(control.replaceRelease(toSelector(ctx, ctx.params), ctx.signal)),
    ),
    ownRoute('POST /stacks/{name}/retain', (ctx) =>
      readReply(control.retainStack(toSelector(ctx, ctx.params), ctx.signal)),
    ),
  ]
}

/**
 * Refuses an `essaim` command that does not name its version. It would crash at a step of the kind `command`.
 * @throws failed-precondition `client-too-old`
 */
function requireCommandSteps({ headers }: Caller): void {
  if (headers['user-agent'] === 'essaim-client') throw clientTooOld('this client cannot show the release of a command')
}

export async function readSpecs(
  { control }: Pick<ReleaseRouteDeps, 'control'>,
  selector: ReleaseSelector,
  signal: AbortSignal,
): Promise<StackSpecs> {
  const ofStack = { filters: { label: { values: [`${STACK_LABEL}=${selector.stack}`] } } }
  const [{ services }, { volumes }, networks, releases] = await Promise.all([
    control.listServices(ofStack, signal),
    control.listVolumes(ofStack, signal),
    clusterNetworks(control).list(signal),
    control.listReleases(selector, signal),
  ])
  const kept = JSON.parse(releases.json) as readonly Release[]
  const contents = await Promise.all(
    kept.map(({ Number: number }) =>
      readReply<ReleaseContent>(control.getReleaseContent({ ...selector, number }, signal)),
    ),
  )
  // The leader gives `KeptEnvFiles` only to the release that runs, which may have failed.
  const effective = contents.filter((content, index) => kept[index]?.State === 'complete' || content.KeptEnvFiles)
  const { VariableUsage, KeptEnvFiles } = effective[0] ?? {}
  const versions = kept.filter(({ State, HasLiveChanges }) => State === 'complete' || HasLiveChanges)
  const { Commit } =
    versions.find((each) => each.Commit !== undefined && each.Origin !== 'build' && each.Origin !== 'run') ?? {}
  const { Project } = effective.find((content) => content.Project) ?? {}
  const deployment = kept.find(({ Origin }) => Origin === 'deploy')
  const deployed = deployment && contents[kept.indexOf(deployment)]
  const running = findRunningProject(kept, contents)
  const names = [...new Set(volumes.flatMap(({ volume }) => (volume?.removing === false ? volume.name : [])))]
  const completed = contents
    .filter((_content, index) => kept[index]?.State === 'complete')
    .flatMap(({ Specs }) => Specs)
  const used = new Set(completed.flatMap(listMountSources))
  // Another user's build must not make this client send more of its files.
  const ownContents = contents.filter((_content, index) => kept[index]?.User === selector.user)
  return {
    Specs: services.flatMap(({ spec }) => (spec ? { ...serviceSpecToJson(spec) } : [])),
    EarlierSpecs: contents.flatMap(({ Specs }) => Specs),
    WholeContexts: listWholeContexts(ownContents),
    ...(VariableUsage && { VariableUsage }),
    ...(KeptEnvFiles && { KeptEnvFiles }),
    ...(Commit !== undefined && { Commit }),
    ...(Project && { Project }),
    ...(deployed && { Sources: deployed.Sources, Uploads: listUploadDigests(deployed.Inputs) }),
    ...(deployment && { DeployedAt: deployment.CreatedAt }),
    ...(running && { RunningSources: running.Sources }),
    Volumes: names,
    FilledVolumes: names.filter((name) => used.has(name)),
    FeatureLevel: releases.featureLevel ?? 0,
    Networks: networks.map(({ Id, Name, Driver, Labels }) => ({ Id, Name, Driver, Labels })),
  }
}

/** See `StackSpecs.RunningSources`. The dashboard does not know the names of the files, so its releases come last. */
function findRunningProject(kept: readonly Release[], contents: readonly ReleaseContent[]): ReleaseContent | undefined {
  const hasFiles = ({ Sources }: ReleaseContent): boolean => Sources.length > 0
  const isRunning = ({ Origin, State, HasLiveChanges }: Release): boolean =>
    Origin !== 'build' && Origin !== 'run' && (State === 'complete' || State === 'running' || HasLiveChanges === true)
  const fromProjects = contents.filter((content, index) => {
    const release = kept[index]
    return release !== undefined && isRunning(release) && (content.Project ?? release.Commit) !== undefined
  })
  return fromProjects.find(hasFiles) ?? contents.find(hasFiles)
}

function listMountSources(spec: object): readonly unknown[] {
  const { TaskTemplate } = spec as { TaskTemplate?: { ContainerSpec?: { Mounts?: readonly Mount[] } } }
  return TaskTemplate?.ContainerSpec?.Mounts?.map(({ Source }) => Source) ?? []
}

/** Returns the JSON that the leader has written for a route. */
export async function readReply<Reply>(call: Promise<ReleaseReply>): Promise<Reply> {
  const { json } = await call
  return JSON.parse(json) as Reply
}

function toSelector({ user }: Caller, { name = '', number = 0 }): ReleaseSelector {
  return { stack: name, number, user: user ? nameOf(user) : '' }
}

/** @throws invalid-argument `stack-name` */
export function checkStackName(stack: string): void {
  if (!STACK_NAME.test(stack))
    throw invalidArgument('stack-name', `invalid stack name: "${stack}"; use up to 61 letters, digits, "-" and "_"`)
}

async function readRequest(
  ctx: RouteCall<'POST /stacks/{name}/releases'>,
  deps: ReleaseRouteDeps,
): Promise<ReleaseRequest> {
  const stack = ctx.params.name
  checkStackName(stack)
  return await toReleaseRequest(ctx, deps, stack, ctx.body)
}

/**
 * Checks a request whose fields have their types, and pins its images with the caller's permissions.
 * @throws invalid-argument `bad-release`; failed-precondition `network-scope`, `image-unavailable`
 */
export async function toReleaseRequest(
  ctx: ReleaseCaller,
  deps: ReleaseRouteDeps,
  stack: string,
  sent: SentRelease,
): Promise<ReleaseRequest> {
  const options = {
    stack,
    user: ctx.user ? nameOf(ctx.user) : '',
    confirmed: sent.Confirmed ?? [],
    planDigest: sent.PlanDigest ?? '',
    timeoutMs: sent.TimeoutMs ?? 0,
  }
  if (sent.ApplyVariables === true) {
    if (sent.RollbackTo !== undefined || sent.Services?.some(({ Build, Shipped }) => Build ?? Shipped))
      throw badRelease('ApplyVariables', 'cannot be combined with RollbackTo, Build or Shipped')
    const { desired: changed, ...facts } = sent.Services ? await readDesiredStack(ctx, deps, stack, sent) : NOTHING_SENT
    const value = { changed, settingsDigest: sent.SettingsDigest ?? '' }
    const openPorts = await findOpenPorts(deps, stack, undefined, ctx.signal)
    const hostPaths = changed ? await findHostPaths(ctx, deps, changed, sent) : []
    return { ...options, ...facts, openPorts, seedChanges: [], hostPaths, target: { $case: 'variables', value } }
  }
  if ((sent.Services === undefined) === (sent.RollbackTo === undefined))
    throw badRelease('Services', 'or RollbackTo must be given, but not both')
  if (sent.RollbackTo !== undefined) {
    if (sent.Keep?.length && sent.Data !== true) throw badRelease('Keep', '(--keep) needs Data (--data)')
    const value = {
      number: sent.RollbackTo,
      olderDatabases: sent.OlderDatabases === true,
      data: sent.Data === true,
      keep: sent.Keep ?? [],
      oldVariables: sent.OldVariables,
    }
    const emptyData = await findEmptyData(deps, stack, undefined, ctx.signal)
    return {
      ...options,
      emptyData,
      seedChanges: await findSeedChanges(deps, stack, undefined, ctx.signal),
      openPorts: [],
      hostPaths: [],
      ...NO_LOOKUPS,
      target: { $case: 'rollback', value },
      warnings: [],
    }
  }
  await requireLimitedVariables(ctx, deps, stack, sent)
  const { desired, ...facts } = await readDesiredStack(ctx, deps, stack, sent)
  const openPorts = await findOpenPorts(deps, stack, desired, ctx.signal)
  const seedChanges = await findSeedChanges(deps, stack, { desired, sent }, ctx.signal)
  const hostPaths = await findHostPaths(ctx, deps, desired, sent)
  return {
    ...options,
    ...facts,
    openPorts,
    seedChanges,
    hostPaths,
    stopTimeoutSeconds: sent.StopTimeout,
    target: { $case: 'desired', value: desired },
  }
}

/**
 * Refuses an admin's client that has let the variables of a delegated stack choose anything on its machine. A current
 * client does that too, if the stack has become delegated since the client read its variables.
 * @throws failed-precondition `client-too-old`
 */
async function requireLimitedVariables(
  { user, signal }: ReleaseCaller,
  { control }: ReleaseRouteDeps,
  stack: string,
  { Variables, LimitsVariables }: SentRelease,
): Promise<void> {
  if (Variables === undefined || LimitsVariables === true || (user !== undefined && !hasRole(user, 'admin'))) return
  const stored = { ...Variables.Sources.Stack, ...Variables.Settings?.Sources.Stack }
  if (Object.keys(stored).length === 0 && !Variables.Fixed.some(({ IsStored }) => IsStored)) return
  if ((await control.getStackAccount({ reference: stack }, signal)).delegated !== true) return
  throw clientTooOld(`${stack} is delegated, so its variables could make this client send your own files`)
}

const NO_LOOKUPS = { failedLookups: [], foundVersions: [], missedImages: [] }
const NOTHING_SENT = { ...NO_LOOKUPS, desired: undefined, emptyData: [], warnings: [] }

/** Returns the stack of a request, and what the registries and the nodes say about it. */
async function readDesiredStack(ctx: ReleaseCaller, deps: ReleaseRouteDeps, stack: string, sent: SentRelease) {
  const desired = desiredStackFromJson(stack, sent, ctx.version)
  checkDesiredStack(desired)
  const networks = await readNetworks(ctx, deps, sent)
  const { services, builds, lookups, warnings } = await pinAll(ctx, deps, { stack, desired }, sent)
  const dataWarnings = await runDataChecks(ctx, deps, sent.DataChecks)
  const value = { ...desired, services, builds, networks }
  const emptyData = await findEmptyData(deps, stack, value, ctx.signal)
  return { desired: value, emptyData, ...lookups, warnings: [...warnings, ...dataWarnings] }
}

/** The newest release that has built a service decides. @param contents the newest first */
function listWholeContexts(contents: readonly ReleaseContent[]): readonly string[] {
  const needs = new Map(
    contents.toReversed().flatMap(({ NeedsWholeContext = {} }) => Object.entries(NeedsWholeContext)),
  )
  return [...needs].filter(([, isNeeded]) => isNeeded).map(([service]) => service)
}

async function readNetworks(ctx: ReleaseCaller, deps: ReleaseRouteDeps, { Networks = [] }: SentRelease) {
  const specs: NetworkSpec[] = []
  for (const { Name, External, Request } of Networks) {
    if (!External)
      specs.push(
        await readSharedNetwork({ ...Request, Name }, ctx.version, deps.networks).catch(rethrowFor(`network ${Name}`)),
      )
    else if (!['host', 'bridge', 'none'].includes(Name) && deps.localNetworkName(Name) !== undefined)
      throw failedPrecondition(
        'network-scope',
        `network "${Name}" is declared as external, but it is not in the right scope: "local" instead of "swarm"; ` +
          `replace it by a network for all nodes: "docker network rm ${Name} && docker network create --driver overlay --attachable ${Name}"`,
      )
  }
  return specs
}
