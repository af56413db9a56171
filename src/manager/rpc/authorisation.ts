/**
 * Defines who may call each method and which manager serves it. A server does not start if one of its methods is
 * missing here.
 */
import { permissionDenied, unauthenticated, type EssaimError } from '../../base/errors.ts'
import type { Caller } from './contract.ts'

export type CallerKind = 'local' | 'manager' | 'worker' | 'anonymous'

export interface MethodRule {
  readonly callers: readonly CallerKind[]
  /**
   * `leader`: other managers forward the call to the leader. `any`: every manager serves the call itself. Streams are
   * never forwarded.
   */
  readonly servedBy: 'leader' | 'any'
}

const CONTROL: MethodRule = { callers: ['local', 'manager'], servedBy: 'leader' }
const CONTROL_STREAM: MethodRule = { callers: ['local', 'manager'], servedBy: 'any' }
const AGENT: MethodRule = { callers: ['worker', 'manager'], servedBy: 'any' }
const AGENT_WRITE: MethodRule = { callers: ['worker', 'manager'], servedBy: 'leader' }
const MANAGERS: MethodRule = { callers: ['manager'], servedBy: 'any' }
const LOCAL: MethodRule = { callers: ['local'], servedBy: 'any' }

const SERVICES: Readonly<Record<string, Readonly<Record<string, MethodRule>>>> = {
  'essaim.v1.Control': {
    GetCluster: CONTROL,
    UpdateCluster: CONTROL,
    ListNodes: CONTROL,
    GetNode: CONTROL,
    UpdateNode: CONTROL,
    RemoveNode: CONTROL,
    CreateService: CONTROL,
    ListServices: CONTROL,
    GetService: CONTROL,
    UpdateService: CONTROL,
    RemoveService: CONTROL,
    IssueWebhook: CONTROL,
    WatchTagQueries: LOCAL,
    AnswerTagQuery: LOCAL,
    ListTasks: CONTROL,
    GetTask: CONTROL,
    CreateNetwork: CONTROL,
    ListNetworks: CONTROL,
    GetNetwork: CONTROL,
    GetNetworkUsage: CONTROL,
    RemoveNetwork: CONTROL,
    ReportNetworkDriver: CONTROL,
    WatchIpamQueries: LOCAL,
    AnswerIpamQuery: LOCAL,
    CreateSecret: CONTROL,
    ListSecrets: CONTROL,
    GetSecret: CONTROL,
    UpdateSecret: CONTROL,
    RemoveSecret: CONTROL,
    CreateConfig: CONTROL,
    ListConfigs: CONTROL,
    GetConfig: CONTROL,
    UpdateConfig: CONTROL,
    RemoveConfig: CONTROL,
    GetHttp: CONTROL,
    UpdateHttp: CONTROL,
    ImportHttp: CONTROL,
    ListHttpImports: CONTROL,
    RemoveHttpImports: CONTROL,
    Watch: CONTROL_STREAM,
    Logs: CONTROL_STREAM,
  },
  'essaim.v1.NetworkAttachments': { Attach: AGENT_WRITE, Detach: AGENT_WRITE },
  'essaim.v1.Webhooks': { Trigger: AGENT_WRITE },
  'essaim.v1.Dispatcher': { Session: AGENT, Heartbeat: AGENT },
  'essaim.v1.DispatcherRelay': { Relay: MANAGERS },
  'essaim.v1.LogRelay': { Subscribe: MANAGERS },
  'essaim.v1.CA': {
    GetRootCACertificate: { callers: ['anonymous', 'worker', 'manager'], servedBy: 'any' },
    IssueCertificate: { callers: ['anonymous', 'worker', 'manager'], servedBy: 'leader' },
    GetCertificateStatus: AGENT,
  },
  'essaim.v1.Membership': {
    Join: { callers: ['manager'], servedBy: 'leader' },
    Leave: { callers: ['manager'], servedBy: 'leader' },
  },
  'essaim.v1.LocalManager': {
    GetState: LOCAL,
    GetMetrics: LOCAL,
    Watch: LOCAL,
    Unlock: LOCAL,
    GetUnlockKey: LOCAL,
    GetIdentity: LOCAL,
    RenewCertificate: LOCAL,
    Snapshot: LOCAL,
    Stop: LOCAL,
    Leave: LOCAL,
  },
}

/** Returns the rule of a method by its gRPC path, for example `/essaim.v1.Control/GetCluster`. */
export function ruleOf(path: string): MethodRule | undefined {
  const [, service, method] = path.split('/')
  if (service === undefined || method === undefined || !Object.hasOwn(SERVICES, service)) return undefined
  const methods = SERVICES[service]
  return methods && Object.hasOwn(methods, method) ? methods[method] : undefined
}

/** Returns all paths in the table. */
export function ruledPaths(): readonly string[] {
  return Object.entries(SERVICES).flatMap(([service, methods]) =>
    Object.keys(methods).map((method) => `/${service}/${method}`),
  )
}

export function toKind(caller: Caller): CallerKind {
  return caller.kind === 'node' ? caller.role : caller.kind
}

/** Returns why the client may not make the call, or undefined if it may. */
export function refusal(path: string, caller: Caller): EssaimError | undefined {
  const rule = ruleOf(path)
  if (!rule) return permissionDenied('method-unknown', `method ${path} has no authorisation rule`)
  const kind = toKind(caller)
  if (rule.callers.includes(kind)) return undefined
  if (kind === 'anonymous')
    return unauthenticated('certificate-required', `a certificate of this swarm is required to call ${path}`)
  return permissionDenied('role-not-authorized', `Permission denied: a ${kind} is not authorized to call ${path}`, {
    facts: { method: path, caller: kind },
  })
}
