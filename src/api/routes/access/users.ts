/** The routes `/api`, `/users`, `/whoami` and `/audit`, which Docker does not have. */
import type {
  ApiCertificateRequest,
  PutUserRequest,
  RemoveAccessRequest,
  UserCaller,
} from '../../../../proto/gen/control.ts'
import { ApiSettings, UserSpec, type StoredUser } from '../../../../proto/gen/objects.ts'
import {
  DEFAULT_KEY_LIFE_MS,
  DEFAULT_RENEWABLE_MS,
  findDeployer,
  grantsOf,
  hasRole,
  isStackAccount,
  mayDeploy,
  refusal,
} from '../../../shared/access/index.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import {
  GRANT_NAMES,
  STACK_ACCOUNT,
  type ApiStatus,
  type AuditEntry,
  type UserJson,
} from '../../../shared/api-types/users.ts'
import type { OwnUser, UserCertificateReply, UserRemoval } from '../../../shared/api-types/users.ts'
import { invalidArgument, notFound } from '../../../shared/base/errors.ts'
import { joinHostPort } from '../../../shared/base/host-port.ts'
import type { HistoryStore } from '../../../monitoring/history/index.ts'
import type { ControlClient } from '../../control-client.ts'
import type { ApiRoute } from '../../route.ts'
import { ownRoute, type Caller, type RouteCall } from '../../own-route.ts'
import { parseInstantMs } from '../instant.ts'
import { readReply } from '../stacks/releases.ts'

export interface UserRouteDeps {
  readonly control: ControlClient
  readonly historyStore: Pick<HistoryStore, 'query'>
  /** Resolves when this manager has applied the last change. Returns why it does not serve users, or ''. */
  settle(): Promise<string>
  /** Returns the accounts of a user's stacks, from this manager's copy. */
  listAccounts(user: StoredUser): readonly StoredUser[]
  /** Returns lines that say what a user gets with its new stacks. @param before undefined for a new user */
  describeHandover(before: StoredUser | undefined, after: StoredUser, signal: AbortSignal): Promise<readonly string[]>
  /** Returns this node's advertised address. */
  address(): string
  now(): number
}

export function userRoutes(deps: UserRouteDeps): readonly ApiRoute[] {
  return [
    ownRoute('GET /api', (ctx) => status(ctx, deps)),
    ownRoute('POST /api/enable', (ctx) => enable(ctx, deps)),
    ownRoute('POST /api/disable', (ctx) => disable(ctx, deps)),
    ownRoute('GET /users', (ctx) => list(ctx, deps)),
    ownRoute('POST /users/create', (ctx) => put(ctx, deps, { reference: '', version: 0 })),
    ownRoute('GET /users/{id}', (ctx) => inspect(ctx, deps)),
    ownRoute('POST /users/{id}/update', (ctx) =>
      put(ctx, deps, {
        reference: ctx.params.id,
        version: ctx.query.version,
        reviewed: { values: ctx.query.reviewed ?? [] },
        stopsTasks: ctx.query.stop,
        userName: ctx.user && nameOf(ctx.user),
      }),
    ),
    ownRoute('POST /users/{id}/plan', ({ params, body, signal }) =>
      readReply(deps.control.listExcess({ reference: params.id, version: 0, spec: toUserSpec(body) }, signal)),
    ),
    ownRoute('POST /users/{id}/certificate', (ctx) => certify(ctx, deps)),
    ownRoute('DELETE /users/{id}', (ctx) => remove(ctx, deps)),
    ownRoute('GET /audit', (ctx) => audit(ctx, deps)),
    ownRoute('GET /whoami', async ({ user = LOCAL }) => describeOwnUser(user, deps)),
  ]
}

const LOCAL: StoredUser = {
  id: '',
  meta: undefined,
  previews: {},
  spec: UserSpec.create({ annotations: { name: 'local' }, role: 'admin' }),
  certificates: [],
  sessions: [],
  passkeys: [],
}

export async function readAccess(ctx: Caller, { control }: UserRouteDeps) {
  const { settings = ApiSettings.create(), users } = await control.getAccess({ knownRevision: -1 }, ctx.signal)
  return { settings, users }
}

async function status(ctx: Caller, deps: UserRouteDeps): Promise<ApiStatus> {
  const { enabled, port, names } = (await readAccess(ctx, deps)).settings
  return { Enabled: enabled, Port: port, Names: names, Problem: await deps.settle() }
}

async function enable(ctx: RouteCall<'POST /api/enable'>, deps: UserRouteDeps): Promise<ApiStatus> {
  const { Port, Names } = ctx.body
  await deps.control.updateApi({ enabled: true, port: Port, names: Names && { names: Names } }, ctx.signal)
  return await status(ctx, deps)
}

async function disable(ctx: Caller, deps: UserRouteDeps): Promise<ApiStatus> {
  await deps.control.updateApi({ enabled: false, names: undefined }, ctx.signal)
  return await status(ctx, deps)
}

const describeOwnUser = (user: StoredUser, deps: UserRouteDeps): OwnUser => ({
  ...userToJson(user),
  ...(Object.keys(user.previews).length > 0 && { Previews: user.previews }),
  StackGrants: deps.listAccounts(user).map(userToJson),
})

async function list(ctx: RouteCall<'GET /users'>, deps: UserRouteDeps): Promise<readonly UserJson[]> {
  const { users } = await readAccess(ctx, deps)
  return users.filter((user) => isStackAccount(user) === ctx.query.stacks).map(userToJson)
}

async function inspect(ctx: RouteCall<'GET /users/{id}'>, deps: UserRouteDeps): Promise<UserJson> {
  const reference = ctx.params.id
  const stack = reference.startsWith(STACK_ACCOUNT) ? reference.slice(STACK_ACCOUNT.length) : undefined
  const account = stack === undefined ? undefined : await deps.control.getStackAccount({ reference: stack }, ctx.signal)
  if (account !== undefined) return userToJson(account)
  const { users } = await readAccess(ctx, deps)
  const get = () => users.find((each) => nameOf(each) === reference || each.id === reference)
  const user = findDeployer({ get }, reference)
  if (user === undefined) throw notFound('user-not-found', `user ${reference} not found`)
  return userToJson(user)
}

function toUserSpec({ Name, Role, Grants = {}, Limits = {} }: RouteCall<'POST /users/create'>['body']): UserSpec {
  const grants = GRANT_NAMES.flatMap((name) =>
    Grants[name]?.length ? [[name, { values: Grants[name] }] as const] : [],
  )
  return UserSpec.create({
    annotations: { name: Name ?? '' },
    role: Role ?? '',
    grants: Object.fromEntries(grants),
    memoryBytes: Limits.MemoryBytes ?? 0,
    nanoCpus: Limits.NanoCPUs ?? 0,
    tasks: Limits.Tasks ?? 0,
    imageBytes: Limits.ImageBytes ?? 0,
    workersOnly: Limits.WorkersOnly || undefined,
  })
}

async function put(
  ctx: RouteCall<'POST /users/create'>,
  deps: UserRouteDeps,
  request: Omit<PutUserRequest, 'spec'>,
): Promise<UserJson> {
  const spec = toUserSpec(ctx.body)
  const { users } = await readAccess(ctx, deps)
  const user = await deps.control.putUser({ ...request, spec }, ctx.signal)
  await deps.settle()
  const before = users.find(({ id }) => id === user.id)
  const contents = isStackAccount(user) ? [] : await deps.describeHandover(before, user, ctx.signal)
  const Handover = [...contents, ...describeDelegations(users, user)]
  return { ...userToJson(user), ...(Handover.length > 0 && { Handover }) }
}

/**
 * Returns a sentence for each stack that has become delegated with this user.
 * @param earlier the users and accounts from before the change
 */
function describeDelegations(earlier: readonly StoredUser[], user: StoredUser): readonly string[] {
  if (isStackAccount(user)) return []
  const wasDelegated = (stack: string): boolean =>
    earlier.some(({ id, delegated }) => id === STACK_ACCOUNT + stack && delegated === true)
  return grantsOf(user, 'Stacks')
    .filter((stack) => mayDeploy(user, stack) && !wasDelegated(stack))
    .map((stack) => `${stack} is now delegated. This is permanent: it must always fit its grants, also for admins.`)
}

export const callerOf = ({ user, proof = '' }: Caller): UserCaller | undefined => user && { userId: user.id, proof }

/**
 * Returns the user of a new link. A refusal does not tell whether that user exists.
 *
 * @throws invalid-argument `bad-field` if no user is named
 * @throws permission-denied `not-granted` if the caller may not create links for that user
 */
export function readLinkUser({ user }: Caller, named: string | undefined): string {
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
  return joinHostPort({ host, port })
}

async function certify(
  ctx: RouteCall<'POST /users/{id}/certificate'>,
  deps: UserRouteDeps,
): Promise<UserCertificateReply> {
  const { body } = ctx
  const { ValidSeconds, RenewableSeconds = ValidSeconds === undefined ? DEFAULT_RENEWABLE_MS / 1_000 : 0 } = body
  return sendCertificate(ctx, deps, {
    user: ctx.params.id,
    publicKeyPem: body.PublicKey ?? '',
    validMs: ValidSeconds === undefined ? DEFAULT_KEY_LIFE_MS : ValidSeconds * 1_000,
    renewableMs: RenewableSeconds * 1_000,
    keepOld: body.KeepOld ?? false,
    name: body.Name,
  })
}

export async function sendCertificate(
  ctx: Caller,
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

export const readRemoval = (ctx: RouteCall<'DELETE /users/{id}' | 'DELETE /keys/{id}'>): RemoveAccessRequest => ({
  reference: ctx.params.id,
  force: ctx.query.force,
  keepMade: ctx.query['keep-made'],
  caller: callerOf(ctx),
})

async function remove(ctx: RouteCall<'DELETE /users/{id}'>, deps: UserRouteDeps): Promise<UserRemoval> {
  const { Name, Role } = (await inspect(ctx, deps)).Spec
  const { descriptions } = await deps.control.removeUser(readRemoval(ctx), ctx.signal)
  await deps.settle()
  return { Removed: descriptions, Warnings: Role === 'admin' ? listKnownSecrets(Name) : [] }
}

const listKnownSecrets = (name: string): readonly string[] => [
  `${name} was an admin, and so root on every node. The links that ${name} made for others have ended. Rotate what ${name} could read:`,
  '- the join tokens: "essaim swarm join-token --rotate worker", and the same for manager',
  '- the unlock key, if autolock is on: "essaim swarm unlock-key --rotate"',
  '- the root certificate: "essaim swarm ca --rotate"',
  '- secrets, the variables of stacks, registry logins, webhooks, the URLs of alerts, and the login and recovery key of backups',
  `- the keys that ${name} made for other users and that are left: find them with "essaim audit --user ${name}", and run "essaim key rm"`,
]

async function audit(
  { query }: RouteCall<'GET /audit'>,
  { historyStore, now }: UserRouteDeps,
): Promise<readonly AuditEntry[]> {
  const { user: users, tail: limit } = query
  const sinceMs = parseInstantMs('since', query.since, now())
  const untilMs = parseInstantMs('until', query.until, now())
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
    ...(user.delegated === true && { Delegated: true }),
    Certificates: user.certificates.map(({ fingerprint, notAfterMs }) => ({
      Fingerprint: fingerprint,
      Expires: new Date(notAfterMs).toISOString(),
    })),
  }
}
