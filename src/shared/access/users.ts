/** Roles, grants and limits of a user, and the errors that name them. */
import type {
  Annotations,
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
import { ALL_STACKS, GRANT_NAMES, GRANTS, ROLES, STACK_ACCOUNT } from '../api-types/users.ts'
import type { GrantName, UserRole } from '../api-types/users.ts'
import { invalidArgument, permissionDenied, type EssaimError } from '../base/errors.ts'
import { ownerOf } from '../base/stack-labels.ts'

interface Kinds {
  readonly node: Node
  readonly service: Service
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

/** The context in which one call by a deployer is authorised. */
export interface Deployer {
  readonly user: StoredUser
  readonly facts: WholeStore
  /** The images in this call to which essaimd has verified the user's access. */
  readonly images: readonly string[]
}

export interface Annotated {
  readonly spec?: { readonly annotations?: Annotations | undefined } | undefined
}

export const nameOf = ({ spec }: Annotated): string => spec?.annotations?.name ?? ''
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

const DEFAULT_TASKS = 100
const DEFAULT_IMAGE_BYTES = 10 * 2 ** 30

export function limitsOf({ spec = UserSpec.create() }: StoredUser) {
  return {
    memoryBytes: spec.memoryBytes || Infinity,
    nanoCpus: spec.nanoCpus || Infinity,
    tasks: spec.tasks || DEFAULT_TASKS,
    imageBytes: spec.imageBytes || DEFAULT_IMAGE_BYTES,
  }
}

/** How to resolve a refusal: a grant or an option of `essaim user update`, or other advice for the user. */
type Remedy = readonly [grant: GrantName, value: string] | { readonly option: string } | { readonly advice: string }

/**
 * Creates the error `not-granted`. Its message goes to the audit log, so `action` must not contain a secret.
 * @param action completes the sentence "user ci may not …"
 */
export function refusal(user: StoredUser, field: string, action: string, remedy?: Remedy): EssaimError {
  const stack = isStackAccount(user) ? grantsOf(user, 'Stacks')[0] : undefined
  const advice = remedy === undefined ? ONLY_ADMINS : 'advice' in remedy ? remedy.advice : advise(user, stack, remedy)
  const who = stack === undefined ? `user ${nameOf(user)}` : `stack ${stack}`
  const message = `${who} may not ${action}${field === '' ? '' : ` (${field})`}; ${advice}`
  return permissionDenied('not-granted', message, { facts: { field } })
}

const ONLY_ADMINS = 'only an admin may'

/** The only grants that a preview inherits from its stack. None of them gives access to the stack's data. */
export const PREVIEW_GRANTS: readonly string[] = ['Registries', 'Images', 'Middlewares']

/**
 * Returns the part of a refusal that says how an admin can allow the action.
 * @param stack the stack's name if the user is a stack's account
 */
function advise(user: StoredUser, stack: string | undefined, remedy: Exclude<Remedy, { advice: string }>): string {
  const ownerOfPreview = (name = ''): string | undefined => new Map(Object.entries(user.previews)).get(name)
  const command = stack === undefined ? `user update ${nameOf(user)}` : `stack grant ${ownerOfPreview(stack) ?? stack}`
  const allow = (option: string): string => `an admin can allow it with "essaim ${command} ${option}"`
  if ('option' in remedy) return allow(remedy.option)
  const [grant, value] = remedy
  if (ownerOfPreview(stack) !== undefined && !PREVIEW_GRANTS.includes(grant)) return 'no preview may'
  if (grant === 'Stacks' && stack !== undefined) return ONLY_ADMINS
  if (grant === 'Stacks' && ownerOfPreview(value) !== undefined) return 'it is a preview, which follows its branch'
  return allow(`--${GRANTS[grant].flag}${stack ? '' : '-add'} ${value}`)
}

const NAME = [/^[a-zA-Z\d][\w.-]*$/, 'names'] as const
const STACKS = [/^(\*|[a-zA-Z\d][\w-]*)$/, 'names of stacks'] as const
const GRANT_FORMS: Readonly<Record<GrantName, readonly [RegExp, string]>> = {
  Stacks: STACKS,
  ViewedStacks: STACKS,
  Domains: [/^(\*\.)?[a-z\d][a-z\d.-]*$/, 'host names in lower case, such as shop.example.org or *.example.org'],
  Ports: [/^[1-9]\d{0,4}(-[1-9]\d{0,4})?$/, 'ports or ranges, such as 8080 or 9000-9010'],
  Networks: NAME,
  Secrets: NAME,
  Configs: NAME,
  Volumes: NAME,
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
    if (values.length > 0 && spec.role !== 'deployer' && (spec.role === 'admin' || grant !== 'Stacks'))
      throw bad(`Grants.${grant}`, `would have no effect for the role ${spec.role}; remove them`)
  }
  if (spec.role === 'deployer' && spec.grants['Stacks']?.values.includes(ALL_STACKS))
    throw bad('Grants.Stacks', 'of a deployer must name each stack')
  if (!isAccount && spec.grants['Reach']?.values.length)
    throw bad('Grants.Reach', 'is only for stacks; use "essaim stack grant --reach"')
  if (spec.workersOnly && spec.role !== 'deployer')
    throw bad('Limits.WorkersOnly', `would have no effect for the role ${spec.role}; turn it off`)
  if ([spec.memoryBytes, spec.nanoCpus, spec.tasks, spec.imageBytes].some((limit) => limit < 0))
    throw bad('Limits', 'must not be negative')
}
