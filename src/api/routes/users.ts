/** The routes `/api`, `/users`, `/whoami` and `/audit`, which Docker does not have. */
import { isIPv6 } from 'node:net'
import type { ApiCertificateRequest, RemoveAccessRequest, UserCaller } from '../../../proto/gen/control.ts'
import { ApiSettings, UserSpec, type StoredUser } from '../../../proto/gen/objects.ts'
import {
  DEFAULT_KEY_LIFE_MS,
  DEFAULT_RENEWABLE_MS,
  findDeployer,
  hasRole,
  isStackAccount,
  nameOf,
  refusal,
} from '../../shared/access/index.ts'
import {
  GRANT_NAMES,
  type ApiStatus,
  type AuditEntry,
  type UserJson,
  type UserSpecJson,
} from '../../shared/api-types/users.ts'
import type {
  OwnUser,
  UserCertificateReply,
  UserCertificateRequest,
  UserRemoval,
} from '../../shared/api-types/users.ts'
import { invalidArgument, notFound } from '../../shared/base/errors.ts'
import { MAX_QUERY_RECORDS } from '../../monitoring/history/contract.ts'
import type { HistoryStore } from '../../monitoring/history/index.ts'
import type { ControlClient } from '../control-client.ts'
import { readBody } from '../fields/index.ts'
import type { ApiRoute, RouteContext } from '../route.ts'
import { parseVersion } from './cluster-requests.ts'
import { parseInstant } from './system.ts'

export interface UserRouteDeps {
  readonly control: ControlClient
  readonly historyStore: Pick<HistoryStore, 'query'>
  /** Resolves when this manager has applied the last change. Returns why it does not serve users, or ''. */
  settle(): Promise<string>
  /** Returns the accounts of a user's stacks, from this manager's copy. */
  listAccounts(user: StoredUser): readonly StoredUser[]
  /** Returns this node's advertised address. */
  address(): string
  now(): number
}

const DEFAULT_AUDIT_ENTRIES = 100

export function userRoutes(deps: UserRouteDeps): readonly ApiRoute[] {
  const admin = (method: ApiRoute['method'], path: string, answer: Answer, status = 200): ApiRoute => ({
    method,
    path,
    role: 'admin',
    handle: async (ctx) => ctx.json(status, await answer(ctx, deps)),
  })
  return [
    admin('GET', '/api', status),
    admin('POST', '/api/enable', enable),
    admin('POST', '/api/disable', disable),
    admin('GET', '/users', list),
    admin('POST', '/users/create', put, 201),
    admin('GET', '/users/{id}', inspect),
    admin('POST', '/users/{id}/update', put),
    admin('POST', '/users/{id}/certificate', certify),
    admin('DELETE', '/users/{id}', remove),
    admin('GET', '/audit', audit),
    {
      method: 'GET',
      path: '/whoami',
      role: 'viewer',
      handle: async (ctx) => ctx.json(200, describeOwnUser(ctx.user ?? LOCAL, deps)),
    },
  ]
}

type Answer = (ctx: RouteContext, deps: UserRouteDeps) => Promise<unknown>

const LOCAL: StoredUser = {
  id: '',
  meta: undefined,
  previews: {},
  spec: UserSpec.create({ annotations: { name: 'local' }, role: 'admin' }),
  certificates: [],
  sessions: [],
  passkeys: [],
}

export async function readAccess(ctx: RouteContext, { control }: UserRouteDeps) {
  const { settings = ApiSettings.create(), users } = await control.getAccess({ knownRevision: -1 }, ctx.signal)
  return { settings, users }
}

async function status(ctx: RouteContext, deps: UserRouteDeps): Promise<ApiStatus> {
  const { enabled, port, names } = (await readAccess(ctx, deps)).settings
  return { Enabled: enabled, Port: port, Names: names, Problem: await deps.settle() }
}

async function enable(ctx: RouteContext, deps: UserRouteDeps): Promise<ApiStatus> {
  const { Port, Names }: Partial<ApiStatus> = await readBody(ctx, 'POST /api/enable')
  await deps.control.updateApi({ enabled: true, port: Port, names: Names && { names: Names } }, ctx.signal)
  return await status(ctx, deps)
}

async function disable(ctx: RouteContext, deps: UserRouteDeps): Promise<ApiStatus> {
  await deps.control.updateApi({ enabled: false, names: undefined }, ctx.signal)
  return await status(ctx, deps)
}

const describeOwnUser = (user: StoredUser, deps: UserRouteDeps): OwnUser => ({
  ...userToJson(user),
  StackGrants: deps.listAccounts(user).map(userToJson),
})

/** With `?stacks=1`, lists the accounts of the stacks that have grants instead. */
async function list(ctx: RouteContext, deps: UserRouteDeps): Promise<readonly UserJson[]> {
  const { users } = await readAccess(ctx, deps)
  return users.filter((user) => isStackAccount(user) === ctx.query.flag('stacks')).map(userToJson)
}

async function inspect(ctx: RouteContext, deps: UserRouteDeps): Promise<UserJson> {
  const reference = ctx.params['id'] ?? ''
  const { users } = await readAccess(ctx, deps)
  const get = () => users.find((each) => nameOf(each) === reference || each.id === reference)
  const user = findDeployer({ get }, reference)
  if (user === undefined) throw notFound('user-not-found', `user ${reference} not found`)
  return userToJson(user)
}

async function put(ctx: RouteContext, { control, settle }: UserRouteDeps): Promise<UserJson> {
  const reference = ctx.params['id'] ?? ''
  const { Name, Role, Grants = {}, Limits = {} }: UserSpecJson = await readBody(ctx, 'POST /users/create')
  const grants = GRANT_NAMES.flatMap((name) =>
    Grants[name]?.length ? [[name, { values: Grants[name] }] as const] : [],
  )
  const spec = UserSpec.create({
    annotations: { name: Name ?? '' },
    role: Role ?? '',
    grants: Object.fromEntries(grants),
    memoryBytes: Limits.MemoryBytes ?? 0,
    nanoCpus: Limits.NanoCPUs ?? 0,
    tasks: Limits.Tasks ?? 0,
    imageBytes: Limits.ImageBytes ?? 0,
    workersOnly: Limits.WorkersOnly || undefined,
  })
  const version = reference === '' ? 0 : parseVersion(ctx, 'user')
  const user = await control.putUser({ reference, version, spec }, ctx.signal)
  await settle()
  return userToJson(user)
}

export const callerOf = ({ user, proof = '' }: RouteContext): UserCaller | undefined =>
  user && { userId: user.id, proof }

/** Returns the user of a new link. A refusal does not tell whether that user exists. */
export function readLinkUser({ user }: RouteContext, named: string | undefined): string {
  const name = named || (user && nameOf(user))
  if (name === undefined)
    throw invalidArgument(
      'bad-field',
      'User is required: name one of "essaim user ls", or create one with "essaim user add"',
    )
  if (user === undefined || hasRole(user, 'admin') || name === nameOf(user)) return name
  throw refusal(user, 'User', 'create links for other users')
}

export function formatAddress({ names, port }: ApiSettings, deps: UserRouteDeps): string {
  const host = names[0] ?? deps.address()
  return `${isIPv6(host) ? `[${host}]` : host}:${port}`
}

async function certify(ctx: RouteContext, deps: UserRouteDeps): Promise<UserCertificateReply> {
  const body: UserCertificateRequest = await readBody(ctx, 'POST /users/{id}/certificate')
  const { ValidSeconds, RenewableSeconds = ValidSeconds === undefined ? DEFAULT_RENEWABLE_MS / 1_000 : 0 } = body
  return sendCertificate(ctx, deps, {
    user: ctx.params['id'] ?? '',
    publicKeyPem: body.PublicKey ?? '',
    validMs: ValidSeconds === undefined ? DEFAULT_KEY_LIFE_MS : ValidSeconds * 1_000,
    renewableMs: RenewableSeconds * 1_000,
    keepOld: body.KeepOld ?? false,
    name: body.Name,
  })
}

export async function sendCertificate(
  ctx: RouteContext,
  deps: UserRouteDeps,
  request: Omit<ApiCertificateRequest, 'serverNames' | 'caller'>,
): Promise<UserCertificateReply> {
  const { settings } = await readAccess(ctx, deps)
  const whole = { ...request, serverNames: [], caller: callerOf(ctx) }
  const { certificatePem, caPem, notAfterMs, lastDateMs } = await deps.control.issueApiCertificate(whole, ctx.signal)
  await deps.settle()
  const Expires = new Date(notAfterMs).toISOString()
  const LastDate = new Date(lastDateMs ?? notAfterMs).toISOString()
  return { Certificate: certificatePem, CA: caPem, Expires, LastDate, Address: formatAddress(settings, deps) }
}

export const readRemoval = (ctx: RouteContext): RemoveAccessRequest => ({
  reference: ctx.params['id'] ?? '',
  force: ctx.query.flag('force'),
  keepMade: ctx.query.flag('keep-made'),
  caller: callerOf(ctx),
})

async function remove(ctx: RouteContext, deps: UserRouteDeps): Promise<UserRemoval> {
  const { Name, Role } = (await inspect(ctx, deps)).Spec
  const { descriptions } = await deps.control.removeUser(readRemoval(ctx), ctx.signal)
  await deps.settle()
  return { Removed: descriptions, Warnings: Role === 'admin' ? listKnownSecrets(Name) : [] }
}

const listKnownSecrets = (name: string): readonly string[] => [
  `${name} was an admin, and so root on every node. The links that ${name} made for others have ended. Rotate what ${name} could read:`,
  '- the join tokens: "docker swarm join-token --rotate worker", and the same for manager',
  '- the unlock key, if autolock is on: "docker swarm unlock-key --rotate"',
  '- the root certificate: "docker swarm ca --rotate"',
  '- secrets, the variables of stacks, registry logins, webhooks, the URLs of alerts, and the login and recovery key of backups',
  `- the keys that ${name} made for other users and that are left: find them with "essaim audit --user ${name}", and run "essaim key rm"`,
]

async function audit({ query }: RouteContext, { historyStore, now }: UserRouteDeps): Promise<readonly AuditEntry[]> {
  const limit = query.integer('tail') ?? DEFAULT_AUDIT_ENTRIES
  if (limit < 1 || limit > MAX_QUERY_RECORDS)
    throw invalidArgument('bad-parameter', `parameter "tail" must be from 1 to ${MAX_QUERY_RECORDS}`)
  const [sinceMs, untilMs] = ['since', 'until'].map((name) => {
    const instantNs = parseInstant(name, query.text(name), now())
    return instantNs && instantNs / 1e6
  })
  const users = query.has('user') ? query.all('user') : undefined
  const { records } = await historyStore.query({ kinds: ['audit', 'audit-failure'], users, sinceMs, untilMs, limit })
  return records.map(({ atMs, user, data }) => ({
    // Entries of earlier builds have no credential.
    Credential: '',
    ...(data as Omit<AuditEntry, 'Credential'>),
    Time: new Date(atMs).toISOString(),
    User: user,
  }))
}

export function userToJson(user: StoredUser): UserJson {
  const { role, grants, memoryBytes, nanoCpus, tasks, imageBytes, workersOnly } = user.spec ?? UserSpec.create()
  return {
    ID: user.id,
    Version: { Index: user.meta?.version ?? 0 },
    Spec: {
      Name: nameOf(user),
      Role: role,
      Grants: Object.fromEntries(Object.entries(grants).map(([name, { values }]) => [name, values])),
      Limits: {
        MemoryBytes: memoryBytes,
        NanoCPUs: nanoCpus,
        Tasks: tasks,
        ImageBytes: imageBytes,
        ...(workersOnly && { WorkersOnly: true }),
      },
    },
    Certificates: user.certificates.map(({ fingerprint, notAfterMs }) => ({
      Fingerprint: fingerprint,
      Expires: new Date(notAfterMs).toISOString(),
    })),
  }
}
