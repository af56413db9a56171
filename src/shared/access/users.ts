/** The roles of users, and the grants and limits of stacks. A stack has them through its account: see `accounts.ts`. */
import type {
  Config,
  GitSource,
  Network,
  Node,
  Release,
  ReleaseContent,
  Secret,
  Service,
  ServiceVersions,
  StackSettings,
  StackVariables,
  Task,
  Volume,
} from '../../../proto/gen/objects.ts'
import { UserSpec, type Cluster, type StoredUser } from '../../../proto/gen/objects.ts'
import { nameOf, type Annotated } from '../service-spec/lookups.ts'
import { ALL_STACKS, GRANT_NAMES, GRANTS, ROLES, STACK_ACCOUNT, USER_GRANT_NAMES } from '../api-types/users.ts'
import { STACK_GRANT_NAMES, type GrantName, type UserRole } from '../api-types/users.ts'
import { invalidArgument } from '../base/errors.ts'
import { ownerOf } from '../base/stack-labels.ts'
import { amountsToRoot } from '../volumes/root-paths.ts'

interface Kinds {
  readonly node: Node
  readonly service: Service
  readonly task: Task
  readonly serviceVersions: ServiceVersions
  readonly network: Network
  readonly secret: Secret
  readonly config: Config
  readonly volume: Volume
  readonly user: StoredUser
  readonly release: Release
  readonly releaseContent: ReleaseContent
  readonly stackSettings: StackSettings
  readonly stackVariables: StackVariables
  readonly gitSource: GitSource
}

/** A view of the whole store, including the objects that the user may not see. */
export interface WholeStore {
  get<K extends keyof Kinds>(kind: K, id: string): Kinds[K] | undefined
  list<K extends keyof Kinds>(kind: K): Iterable<Kinds[K]>
  tasks(query: { readonly serviceId: string }): Iterable<Task>
  cluster(): Cluster | undefined
}

/** Stands for all admins where a deployer's id is expected. */
export const ADMIN = ''

/** One value of a kind of grant, such as `8080` of `Ports`. */
export interface Grant {
  readonly grant: GrantName
  readonly value: string
}

/** A grant that a service needs and its stack lacks. */
export interface MissingGrant extends Grant {
  readonly field: string
  /** Completes the sentence "stack shop may not …". */
  readonly action: string
}

/** The context in which one call is authorised. */
export interface Deployer {
  /** The caller, or the account of a stack once `actForStack` has authorised the caller. */
  readonly user: StoredUser
  readonly facts: WholeStore
  /** The images in this call to which essaimd has verified the user's access. */
  readonly images: readonly string[]
  /** True if an admin writes to a delegated stack. */
  readonly isAdmin?: boolean
  /** If present, it collects the missing grants, which then cause no error. */
  readonly missing?: MissingGrant[]
}

export const stackOwning = ({ spec }: Annotated): string => ownerOf(spec?.annotations?.labels)
export const roleOf = (user: StoredUser): string => user.spec?.role ?? ''
export const isStackAccount = (user: Annotated): boolean => nameOf(user).startsWith(STACK_ACCOUNT)

/** Returns whether the user has at least the `needed` role. An unknown role has no permissions. */
export function hasRole(user: StoredUser, needed: UserRole): boolean {
  return ROLES.indexOf(roleOf(user) as UserRole) >= ROLES.indexOf(needed)
}

export function grantsOf(user: StoredUser, grant: GrantName): readonly string[] {
  return user.spec?.grants[grant]?.values ?? []
}

/** Lists the grants of a stack's account. */
export const listGrants = (account: StoredUser): readonly Grant[] =>
  STACK_GRANT_NAMES.flatMap((grant) => grantsOf(account, grant).map((value) => ({ grant, value })))

export function mayDeploy(user: StoredUser, stack: string): boolean {
  return hasRole(user, 'deployer') && grantsOf(user, 'Stacks').includes(stack)
}

/**
 * Returns whether the user may view the stack.
 * @param user undefined for a caller on the local socket
 */
export function maySee(user: StoredUser | undefined, stack: string): boolean {
  if (user === undefined || hasRole(user, 'admin')) return true
  const stacks = listSeenStacks(user)
  return hasRole(user, 'viewer') && (stacks.includes(stack) || stacks.includes(ALL_STACKS))
}

/** Returns the stacks that the user may see, or undefined if that is all of them. */
export function visibleStacks(user: StoredUser | undefined): readonly string[] | undefined {
  if (user === undefined || maySee(user, ALL_STACKS)) return undefined
  return listSeenStacks(user).filter((stack) => maySee(user, stack))
}

const listSeenStacks = (user: StoredUser): readonly string[] => [
  ...new Set([...grantsOf(user, 'Stacks'), ...grantsOf(user, 'ViewedStacks'), ...Object.keys(user.previews)]),
]

/**
 * Returns whether a deployer's services may use an object. The object must be granted, or belong to one of the
 * deployer's stacks.
 */
export function mayUse(user: StoredUser, grant: GrantName, object: Annotated): boolean {
  return mayDeploy(user, stackOwning(object)) || grantsOf(user, grant).includes(nameOf(object))
}

export const DEFAULT_TASKS = 100
const DEFAULT_IMAGE_BYTES = 10 * 2 ** 30

export function limitsOf({ spec = UserSpec.create() }: StoredUser) {
  return {
    memoryBytes: spec.memoryBytes || Infinity,
    nanoCpus: spec.nanoCpus || Infinity,
    tasks: spec.tasks || DEFAULT_TASKS,
    imageBytes: spec.imageBytes || DEFAULT_IMAGE_BYTES,
  }
}

const NAME = [/^[a-zA-Z\d][\w.-]*$/, 'names'] as const
const STACKS = [/^(\*|[a-zA-Z\d][\w-]*)$/, 'names of stacks'] as const
const GRANT_FORMS: Readonly<Record<GrantName, readonly [RegExp, string]>> = {
  Stacks: STACKS,
  ViewedStacks: STACKS,
  Domains: [/^(\*\.)?[a-z\d][a-z\d.-]*$/, 'host names in lower case, such as shop.example.org or *.example.org'],
  Ports: [
    /^((\d{1,3}\.){3}\d{1,3}(\/\d\d?)?:)?[1-9]\d{0,4}(-[1-9]\d{0,4})?$/,
    'ports or ranges, such as 8080, 9000-9010 or 127.0.0.1:5432',
  ],
  Networks: NAME,
  Secrets: NAME,
  Configs: NAME,
  Volumes: [/^[a-zA-Z\d][\w.-]*(:ro)?$/, 'names, such as media or media:ro'],
  Middlewares: [/^[a-z\d][a-z\d_-]*$/, 'names in lower case, without a provider such as @file'],
  HostFolders: [
    /^(\/(?!\.\.?(\/|:|$))[^/:{}\0]+)+(:ro)?$/,
    'absolute paths below /, such as /srv/shop or /srv/shop:ro',
  ],
  Registries: [/^[a-z\d][a-z\d.-]*(:\d+)?$/, 'host names, such as registry.example.org:5000'],
  Images: [/^[a-z\d][\w.-]*(:\d+(?=\/))?(\/[\w.-]+)*$/, 'names of images without a tag, such as postgres'],
  Reach: [/^(metadata|node-ports)$/, 'metadata or node-ports'],
}
/** The audit log uses these names for callers that are not users. */
const RESERVED_NAMES = ['local', 'unknown']
const MAX_GRANT_VALUES = 200
const MAX_GRANT_LENGTH = 255

/**
 * Validates the name, role, grants and limits of a user.
 * @throws invalid-argument `bad-user`
 */
export function validateUserSpec(spec: UserSpec | undefined): asserts spec is UserSpec {
  const bad = (field: string, message: string): Error =>
    invalidArgument('bad-user', `${field} ${message}`, { facts: { field } })
  const name = nameOf({ spec })
  const isAccount = isStackAccount({ spec })
  if (spec === undefined || !(isAccount || /^[a-z][a-z\d-]{0,31}$/.test(name)) || RESERVED_NAMES.includes(name))
    throw bad('Name', `must be up to 32 of a-z, 0-9 and "-", start with a letter, and not be local or unknown`)
  if (!ROLES.includes(spec.role as UserRole)) throw bad('Role', `must be one of ${ROLES.join(', ')}`)
  const stacks = [...(spec.grants['Stacks']?.values ?? []), ...(spec.grants['ViewedStacks']?.values ?? [])]
  const isAlone = spec.grants['Stacks']?.values.length === 1 && name === STACK_ACCOUNT + stacks.join()
  if (isAccount && (spec.role !== 'deployer' || !isAlone))
    throw bad('Grants.Stacks', `of ${name} must name only that stack, with the role deployer`)
  for (const grant of GRANT_NAMES) {
    const values = spec.grants[grant]?.values ?? []
    const [form, allowed] = GRANT_FORMS[grant]
    if (values.length > MAX_GRANT_VALUES) throw bad(`Grants.${grant}`, `may have ${MAX_GRANT_VALUES} values`)
    const wrong = values.find((value) => value.length > MAX_GRANT_LENGTH || !form.test(value))
    if (wrong !== undefined) throw bad(`Grants.${grant}`, `must be ${allowed}, not "${wrong}"`)
    const ofRoot = values.find((value) => !isGrantable(grant, value))
    if (ofRoot !== undefined)
      throw bad(`Grants.${grant}`, `must not have ${ofRoot}, which amounts to root; use it in an admin-only stack`)
    if (values.length === 0) continue
    if (!isAccount && !USER_GRANT_NAMES.includes(grant))
      throw bad(`Grants.${grant}`, `belong to a stack; use "essaim stack grant STACK --${GRANTS[grant].flag}"`)
    if (spec.role !== 'deployer' && (spec.role === 'admin' || grant !== 'Stacks'))
      throw bad(`Grants.${grant}`, `would have no effect for the role ${spec.role}; remove them`)
  }
  if (spec.role === 'deployer' && spec.grants['Stacks']?.values.includes(ALL_STACKS))
    throw bad('Grants.Stacks', 'of a deployer must name each stack')
  if ([spec.memoryBytes, spec.nanoCpus, spec.tasks, spec.imageBytes].some((limit) => limit < 0))
    throw bad('Limits', 'must not be negative')
  if (!isAccount && hasStackLimits(spec))
    throw bad('Limits', 'other than ImageBytes belong to a stack; use "essaim stack grant"')
}

export const hasStackLimits = ({ memoryBytes, nanoCpus, tasks, workersOnly }: UserSpec): boolean =>
  memoryBytes + nanoCpus + tasks > 0 || workersOnly === true

/** Returns false for a value that has no valid form, or that amounts to root on a node. */
export function isGrantable(grant: GrantName, value: string): boolean {
  if (!GRANT_FORMS[grant][0].test(value)) return false
  if (grant === 'HostFolders') return !amountsToRoot(value.replace(/:ro$/, ''), value.endsWith(':ro'))
  return grant !== 'Networks' || value !== 'host'
}
