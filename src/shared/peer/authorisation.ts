/**
 * The authorisation table: who may make each call between nodes. A call without a row is refused.
 *
 * The calls of `Peers` name their callers in `calls/`. The Raft port has no rows.
 * It serves only managers, and has no calls to choose from.
 */
import { permissionDenied, unauthenticated, type EssaimError } from '../base/errors.ts'

/** The gRPC metadata in which a manager, or essaimd on the local socket, names the client that it calls for. */
export const FORWARDED_CALLER_KEY = 'essaim-forwarded-caller'

/** The gRPC metadata with which essaimd accepts a response from its own manager's copy of the state. */
export const ALLOW_STALE_KEY = 'essaim-allow-stale'

/** `user` is a viewer or deployer. Admins call as `local`. */
export type CallerKind = 'user' | 'local' | 'manager' | 'worker' | 'anonymous'

export interface Rule {
  readonly callers: readonly CallerKind[]
  /** True if the call changes nothing. It can be repeated after a lost reply, and a leader confirms its term first. */
  readonly reads: boolean
}

export interface MethodRule extends Rule {
  /**
   * `leader`: other managers forward the call to the leader. `any`: every manager serves the call itself. Streams are
   * never forwarded.
   */
  readonly servedBy: 'leader' | 'any'
}

const CONTROL: MethodRule = { callers: ['local', 'manager'], reads: false, servedBy: 'leader' }
const CONTROL_STREAM: MethodRule = { callers: ['local', 'manager'], reads: false, servedBy: 'any' }
const AGENT: MethodRule = { callers: ['worker', 'manager'], reads: false, servedBy: 'any' }
const AGENT_WRITE: MethodRule = { callers: ['worker', 'manager'], reads: false, servedBy: 'leader' }
const BETWEEN_MANAGERS: MethodRule = { callers: ['manager'], reads: false, servedBy: 'any' }
const LOCAL: MethodRule = { callers: ['local'], reads: false, servedBy: 'any' }

const reading = (rule: MethodRule): MethodRule => ({ ...rule, reads: true })
/** Only for `Control`, whose handlers then get the user's view of the store (src/manager/control/access/as-user.ts). */
const forUsers = (rule: MethodRule): MethodRule => ({ ...rule, callers: [...rule.callers, 'user'] })

/** The calls of `Control` by feature, in the order of proto/control.proto. On the wire they are one service. */
const CONTROL_CALLS: Readonly<Record<string, Readonly<Record<string, MethodRule>>>> = {
  cluster: {
    GetCluster: reading(CONTROL),
    UpdateCluster: CONTROL,
  },
  nodes: {
    ListNodes: forUsers(reading(CONTROL)),
    GetNode: forUsers(reading(CONTROL)),
    UpdateNode: CONTROL,
    RemoveNode: CONTROL,
    ForecastNode: reading(CONTROL),
    GetCapacity: reading(CONTROL),
  },
  maintenance: {
    StartMaintenance: CONTROL,
    ChangeMaintenance: CONTROL,
    AdvanceMaintenance: CONTROL,
    ForecastReboot: reading(CONTROL),
  },
  services: {
    CreateService: forUsers(CONTROL),
    ListServices: forUsers(reading(CONTROL)),
    GetService: forUsers(reading(CONTROL)),
    UpdateService: forUsers(CONTROL),
    RemoveService: forUsers(CONTROL),
    ListServiceVersions: forUsers(reading(CONTROL)),
    GetRegistryLogin: forUsers(reading(CONTROL)),
  },
  releases: {
    PlanRelease: forUsers(reading(CONTROL)),
    CreateRelease: forUsers(CONTROL),
    ListReleases: forUsers(reading(CONTROL)),
    GetRelease: forUsers(reading(CONTROL)),
    GetReleaseContent: forUsers(reading(CONTROL)),
    GetPendingVariables: forUsers(reading(CONTROL)),
    CancelRelease: forUsers(CONTROL),
    ReplaceRelease: forUsers(CONTROL),
    RetainStack: forUsers(CONTROL),
    PurgeStack: CONTROL,
  },
  builds: {
    WatchImageWork: LOCAL,
    NextImageStep: CONTROL,
    RecordImageResult: CONTROL,
    GetImageWork: reading(CONTROL),
    ListKeptImages: reading(CONTROL),
    RecordLostImages: CONTROL,
    IssueImageTicket: LOCAL,
  },
  variables: {
    GetStackVariables: forUsers(reading(CONTROL)),
    UpdateStackVariables: forUsers(CONTROL),
  },
  containment: {
    GetStackContainment: forUsers(reading(CONTROL)),
    SetStackContainment: CONTROL,
  },
  git: {
    GetStackGit: forUsers(reading(CONTROL)),
    UpdateStackGit: forUsers(CONTROL),
    PlanStackGit: reading(CONTROL),
    ListStackSettings: reading(CONTROL),
    RemoveStackGit: forUsers(CONTROL),
    WatchGitSources: LOCAL,
    RecordGitResult: LOCAL,
  },
  automation: {
    IssueWebhook: forUsers(CONTROL),
    WatchTagQueries: LOCAL,
    AnswerTagQuery: LOCAL,
    WatchPageQueries: LOCAL,
    AnswerPageQuery: LOCAL,
    WatchPortQueries: LOCAL,
    AnswerPortQuery: LOCAL,
  },
  tasks: {
    ListTasks: forUsers(reading(CONTROL)),
    GetTask: forUsers(reading(CONTROL)),
  },
  runs: {
    CreateRun: forUsers(CONTROL),
    FollowRun: forUsers(CONTROL),
    StartRun: forUsers(CONTROL),
    LeaveRun: forUsers(CONTROL),
    StopRun: forUsers(CONTROL),
    DeleteRun: forUsers(CONTROL),
  },
  stops: {
    StopStack: forUsers(CONTROL),
    StartStack: forUsers(CONTROL),
    RestartStack: forUsers(CONTROL),
    GetStackState: forUsers(reading(CONTROL)),
  },
  tags: {
    GetStackVersions: forUsers(reading(CONTROL)),
    RecordPull: forUsers(CONTROL),
  },
  networks: {
    CreateNetwork: forUsers(CONTROL),
    ListNetworks: forUsers(reading(CONTROL)),
    GetNetwork: forUsers(reading(CONTROL)),
    GetNetworkUsage: reading(CONTROL),
    RemoveNetwork: forUsers(CONTROL),
    ReportNetworkDriver: CONTROL,
    WatchIpamQueries: LOCAL,
    AnswerIpamQuery: LOCAL,
  },
  secrets: {
    CreateSecret: forUsers(CONTROL),
    ListSecrets: forUsers(reading(CONTROL)),
    GetSecret: forUsers(reading(CONTROL)),
    UpdateSecret: forUsers(CONTROL),
    RemoveSecret: forUsers(CONTROL),
  },
  configs: {
    CreateConfig: forUsers(CONTROL),
    ListConfigs: forUsers(reading(CONTROL)),
    GetConfig: forUsers(reading(CONTROL)),
    UpdateConfig: forUsers(CONTROL),
    RemoveConfig: forUsers(CONTROL),
  },
  volumes: {
    ListVolumes: forUsers(reading(CONTROL)),
    GetVolume: forUsers(reading(CONTROL)),
    RemoveVolume: forUsers(CONTROL),
    MoveVolume: CONTROL,
    UpdateVolume: CONTROL,
    ForceTakeover: CONTROL,
  },
  http: {
    GetHttp: reading(CONTROL),
    UpdateHttp: CONTROL,
    PlanHttp: reading(CONTROL),
    ImportHttp: CONTROL,
    ListHttpImports: reading(CONTROL),
    RemoveHttpImports: CONTROL,
  },
  backups: {
    GetBackups: reading(CONTROL),
    // It only reads, but must respond without a majority.
    PeekBackups: LOCAL,
    UpdateBackups: CONTROL,
    RecordBackups: CONTROL,
    StartRestore: CONTROL,
    GetRestore: reading(CONTROL),
    GetRestoreTest: reading(CONTROL),
    GetRecoveryPlan: reading(CONTROL),
    GetStackExport: reading(CONTROL),
  },
  status: {
    GetProblems: reading(CONTROL),
    GetAlertSettings: reading(CONTROL),
    PeekProblems: LOCAL,
    PeekAlertSettings: LOCAL,
    PeekEndedReleases: LOCAL,
    PeekSecretValues: LOCAL,
    AddAlertTarget: CONTROL,
    UpdateAlertTarget: CONTROL,
    RemoveAlertTarget: CONTROL,
  },
  users: {
    GetAccess: reading(CONTROL),
    UpdateApi: CONTROL,
    PutUser: CONTROL,
    ListExcess: reading(CONTROL),
    ListStackContents: reading(CONTROL),
    GetStackAccount: forUsers(reading(CONTROL)),
    RemoveUser: CONTROL,
    RemoveCredential: CONTROL,
    UseKey: CONTROL,
    AddPasskey: CONTROL,
    IssueApiCertificate: CONTROL,
    UpdateDashboard: CONTROL,
    CreateLink: CONTROL,
    StartSession: CONTROL,
    EndSession: CONTROL,
    FindContainer: forUsers(reading(CONTROL)),
  },
  history: {
    Watch: reading(CONTROL_STREAM),
    WatchHappenings: LOCAL,
    Logs: forUsers(reading(CONTROL_STREAM)),
  },
}

/** The gRPC methods of a manager, on the control port and on its local socket. */
const SERVICES: Readonly<Record<string, Readonly<Record<string, MethodRule>>>> = {
  'essaim.v1.Control': Object.fromEntries(Object.values(CONTROL_CALLS).flatMap((rows) => Object.entries(rows))),
  'essaim.v1.NetworkAttachments': { Attach: AGENT_WRITE, Detach: AGENT_WRITE, Rename: AGENT_WRITE },
  'essaim.v1.Volumes': {
    Report: AGENT_WRITE,
    ReportPlaces: AGENT_WRITE,
    GetUpgrade: AGENT_WRITE,
    SkipUpgrade: AGENT_WRITE,
  },
  'essaim.v1.Leases': { Renew: AGENT_WRITE },
  'essaim.v1.Webhooks': { Trigger: AGENT_WRITE },
  'essaim.v1.Dispatcher': { Session: AGENT, Heartbeat: AGENT },
  'essaim.v1.DispatcherRelay': { Relay: BETWEEN_MANAGERS },
  'essaim.v1.LogRelay': { Subscribe: reading(BETWEEN_MANAGERS) },
  'essaim.v1.CA': {
    GetRootCACertificate: { callers: ['anonymous', 'worker', 'manager'], reads: true, servedBy: 'any' },
    IssueCertificate: { callers: ['anonymous', 'worker', 'manager'], reads: false, servedBy: 'leader' },
    GetCertificateStatus: reading(AGENT),
  },
  'essaim.v1.Membership': {
    Join: { callers: ['manager'], reads: false, servedBy: 'leader' },
    Leave: { callers: ['manager'], reads: false, servedBy: 'leader' },
  },
  'essaim.v1.LocalManager': {
    GetState: reading(LOCAL),
    GetMetrics: reading(LOCAL),
    GetFaults: reading(LOCAL),
    Watch: reading(LOCAL),
    Unlock: LOCAL,
    GetUnlockKey: reading(LOCAL),
    GetIdentity: reading(LOCAL),
    RenewCertificate: LOCAL,
    Snapshot: LOCAL,
    Stop: LOCAL,
    Leave: LOCAL,
  },
}

const NODES: readonly CallerKind[] = ['worker', 'manager']
const MANAGERS: readonly CallerKind[] = ['manager']

/** The HTTP routes on the node port. A blob also needs a ticket, and a container must belong to a task. */
export const NODE_ROUTES: Readonly<Record<string, Rule>> = {
  'GET /v1/blobs/{digest}': { callers: NODES, reads: true },
  'GET /containers/{id}/json': { callers: MANAGERS, reads: true },
  'GET /containers/{id}/top': { callers: MANAGERS, reads: true },
  'GET /containers/{id}/logs': { callers: MANAGERS, reads: true },
  'GET /containers/{id}/changes': { callers: MANAGERS, reads: true },
  'GET /containers/{id}/stats': { callers: MANAGERS, reads: true },
  'POST /containers/{id}/attach': { callers: MANAGERS, reads: false },
  'POST /containers/{id}/resize': { callers: MANAGERS, reads: false },
  'POST /containers/{id}/wait': { callers: MANAGERS, reads: true },
  'POST /containers/{id}/stop': { callers: MANAGERS, reads: false },
  'POST /containers/{id}/start': { callers: MANAGERS, reads: false },
  'POST /containers/{id}/restart': { callers: MANAGERS, reads: false },
  'POST /containers/{id}/kill': { callers: MANAGERS, reads: false },
  'HEAD /containers/{id}/archive': { callers: MANAGERS, reads: true },
  'GET /containers/{id}/archive': { callers: MANAGERS, reads: true },
  'PUT /containers/{id}/archive': { callers: MANAGERS, reads: false },
  'POST /containers/{id}/forward': { callers: MANAGERS, reads: false },
  'POST /containers/{id}/exec': { callers: MANAGERS, reads: false },
  'POST /exec/{id}/start': { callers: MANAGERS, reads: false },
  'POST /exec/{id}/resize': { callers: MANAGERS, reads: false },
  'GET /exec/{id}/json': { callers: MANAGERS, reads: true },
  'GET /node/http': { callers: MANAGERS, reads: true },
  'GET /node/http/logs/{name}': { callers: MANAGERS, reads: true },
  'GET /node/image': { callers: MANAGERS, reads: true },
}

/** By gRPC path, for example `/essaim.v1.Control/GetCluster`. */
const METHODS: ReadonlyMap<string, MethodRule> = new Map(
  Object.entries(SERVICES).flatMap(([service, methods]) =>
    Object.entries(methods).map(([method, rule]) => [`/${service}/${method}`, rule] as const),
  ),
)

function findRule(call: string): Rule | undefined {
  return METHODS.get(call) ?? (Object.hasOwn(NODE_ROUTES, call) ? NODE_ROUTES[call] : undefined)
}

/** Returns the rule of a gRPC method by its path. A manager does not start if one of its methods has none. */
export function ruleOf(path: string): MethodRule | undefined {
  return METHODS.get(path)
}

/** Returns the paths of all gRPC methods in the table. */
export function ruledPaths(): readonly string[] {
  return [...METHODS.keys()]
}

export function onlyReads(call: string): boolean {
  return findRule(call)?.reads === true
}

/** The part of a verified caller that decides its permissions. A node has the role from `currentRole`. */
export type Principal =
  { readonly kind: 'user' | 'local' | 'anonymous' } | { readonly kind: 'node'; readonly role: 'worker' | 'manager' }

export function toKind(caller: Principal): CallerKind {
  return caller.kind === 'node' ? caller.role : caller.kind
}

/** Returns why the client may not make the call, or undefined if it may. */
export function refusal(
  call: string,
  caller: Principal,
  rule: Pick<Rule, 'callers'> | undefined = findRule(call),
): EssaimError | undefined {
  if (!rule) return permissionDenied('method-unknown', `method ${call} has no authorisation rule`)
  const kind = toKind(caller)
  if (rule.callers.includes(kind)) return undefined
  if (kind === 'anonymous')
    return unauthenticated('certificate-required', `a certificate of this swarm is required to call ${call}`)
  return permissionDenied('role-not-authorized', `Permission denied: a ${kind} is not authorized to call ${call}`, {
    facts: { method: call, caller: kind },
  })
}
