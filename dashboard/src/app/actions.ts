/** The actions that Ctrl+K offers. Each is a view of a page, usually with an open dialog. */
import type { Node } from '../../../src/shared/api-types/cluster.ts'
import type { Service } from '../../../src/shared/api-types/swarm.ts'
import type { UserRole } from '../../../src/shared/api-types/users.ts'
import type { SwarmVolume } from '../../../src/shared/api-types/volumes.ts'
import { serviceStackOf } from '../ui/index.ts'

export interface Action<Subject> {
  /** The name of the object follows it. */
  readonly title: string
  readonly params: Readonly<Record<string, string>>
  readonly role: UserRole
  /** Other words that find it, such as those of its command. */
  readonly keywords?: string
  /** Default: it applies to every object of its kind. */
  readonly appliesTo?: (subject: Subject) => boolean
}

const REMOVAL = 'rm delete'
const isInStack = (service: Service): boolean => serviceStackOf(service) !== ''

export const SERVICE_ACTIONS: readonly Action<Service>[] = [
  { title: 'Logs of', params: { tab: 'logs' }, role: 'viewer' },
  { title: 'History of', params: { tab: 'history' }, role: 'viewer' },
  {
    title: 'Scale',
    params: { action: 'scale' },
    role: 'deployer',
    keywords: 'replicas',
    appliesTo: ({ Spec }) => Boolean(Spec.Mode?.Replicated),
  },
  { title: 'Restart', params: { action: 'restart' }, role: 'deployer', appliesTo: ({ JobStatus }) => !JobStatus },
  { title: 'Run', params: { action: 'restart' }, role: 'deployer', appliesTo: ({ JobStatus }) => Boolean(JobStatus) },
  { title: 'Stop', params: { action: 'stop' }, role: 'deployer', appliesTo: isInStack },
  { title: 'Start', params: { action: 'start' }, role: 'deployer', appliesTo: isInStack },
  { title: 'Change the image of', params: { action: 'image' }, role: 'deployer', keywords: 'update' },
  { title: 'Change the memory and CPU limits of', params: { action: 'resources' }, role: 'deployer' },
  { title: 'Roll back', params: { action: 'rollback' }, role: 'deployer', keywords: 'rollback undo' },
  { title: 'Open a shell in', params: { action: 'shell' }, role: 'deployer', keywords: 'exec terminal' },
]

export const STACK_ACTIONS: readonly Action<string>[] = [
  { title: 'Deploy', params: { tab: 'deploy' }, role: 'deployer', keywords: 'compose up edit' },
  { title: 'Roll back', params: { tab: 'releases', action: 'rollback' }, role: 'deployer', keywords: 'rollback undo' },
  { title: 'Stop', params: { action: 'stop' }, role: 'deployer' },
  { title: 'Start', params: { action: 'start' }, role: 'deployer' },
  { title: 'Restart', params: { action: 'restart' }, role: 'deployer' },
  { title: 'Releases of', params: { tab: 'releases' }, role: 'viewer', keywords: 'compare' },
  { title: 'Cancel the release of', params: { tab: 'releases', action: 'cancel' }, role: 'deployer' },
  { title: 'Change the variables of', params: { tab: 'variables' }, role: 'deployer', keywords: `env ${REMOVAL}` },
  { title: 'Add a variable to', params: { tab: 'variables', action: 'set' }, role: 'deployer', keywords: 'env set' },
  { title: 'Apply the variables of', params: { tab: 'variables', action: 'apply' }, role: 'deployer', keywords: 'env' },
  { title: 'Connect a repository to', params: { tab: 'git', action: 'connect' }, role: 'deployer', keywords: 'git' },
  { title: 'Repository and previews of', params: { tab: 'git' }, role: 'viewer', keywords: 'git redeploy disconnect' },
  { title: 'Containment of', params: { tab: 'containment' }, role: 'viewer' },
]

const isActive = ({ Spec }: Node): boolean => Spec.Availability === 'active'

export const NODE_ACTIONS: readonly Action<Node>[] = [
  {
    title: 'Drain',
    params: { action: 'drain' },
    role: 'admin',
    appliesTo: ({ Spec }) => Spec.Availability !== 'drain',
  },
  { title: 'Activate', params: { action: 'activate' }, role: 'admin', appliesTo: (node) => !isActive(node) },
  { title: 'Preview a failure of', params: { tab: 'failure' }, role: 'admin' },
]

export const VOLUME_ACTIONS: readonly Action<SwarmVolume>[] = [
  { title: 'Move', params: { action: 'move' }, role: 'admin' },
  {
    title: 'Stop the change of',
    params: { action: 'cancel' },
    role: 'admin',
    keywords: 'cancel move',
    appliesTo: ({ Operation }) => Operation !== null,
  },
  { title: 'Back up', params: { action: 'backup' }, role: 'deployer', keywords: 'backup' },
  {
    title: 'Test the backup of',
    params: { action: 'test' },
    role: 'admin',
    appliesTo: ({ HasBackup }) => HasBackup === true,
  },
  { title: 'Restore', params: { action: 'restore' }, role: 'deployer' },
  {
    title: 'Remove',
    params: { action: 'remove' },
    role: 'deployer',
    keywords: REMOVAL,
    appliesTo: ({ InUse }) => !InUse,
  },
]

/** The kinds of objects that have no page of their own, each with its tab of the settings and its actions. */
export const LISTED_KINDS = {
  Network: {
    tab: 'networks',
    actions: [
      { title: 'Remove the network', params: { action: 'remove-network' }, role: 'deployer', keywords: REMOVAL },
    ],
  },
  Image: { tab: 'images', actions: [] },
  Secret: {
    tab: 'secrets',
    actions: [{ title: 'Remove the secret', params: { action: 'remove-secret' }, role: 'deployer', keywords: REMOVAL }],
  },
  Config: {
    tab: 'secrets',
    actions: [{ title: 'Remove the config', params: { action: 'remove-config' }, role: 'deployer', keywords: REMOVAL }],
  },
  'Alert target': {
    tab: 'alerts',
    actions: [
      { title: 'Test the alert target', params: { action: 'test' }, role: 'admin' },
      { title: 'Remove the alert target', params: { action: 'remove' }, role: 'admin', keywords: REMOVAL },
    ],
  },
  User: {
    tab: '',
    actions: [
      { title: 'Change the user', params: { action: 'change' }, role: 'admin', keywords: 'role update' },
      { title: 'Remove the user', params: { action: 'remove' }, role: 'admin', keywords: REMOVAL },
    ],
  },
} as const satisfies Record<string, { readonly tab: string; readonly actions: readonly Action<string>[] }>

const CREATION = 'add create new'

/** The actions that belong to no object, by their page. */
export const GENERAL_ACTIONS = {
  stacks: [
    { title: 'Deploy a stack', params: { tab: 'deploy' }, role: 'deployer', keywords: CREATION },
    { title: 'Connect a repository', params: { action: 'connect' }, role: 'deployer', keywords: 'git' },
  ],
  settings: [
    { title: 'Add a node', params: { tab: 'nodes' }, role: 'admin', keywords: `${CREATION} join` },
    { title: 'Add a user', params: { action: 'add' }, role: 'admin', keywords: CREATION },
    { title: 'Change the grants of a stack', params: { action: 'grant' }, role: 'admin', keywords: 'revoke' },
    {
      title: 'Create a secret',
      params: { tab: 'secrets', action: 'create-secret' },
      role: 'deployer',
      keywords: CREATION,
    },
    {
      title: 'Create a config',
      params: { tab: 'secrets', action: 'create-config' },
      role: 'deployer',
      keywords: CREATION,
    },
    {
      title: 'Create a network',
      params: { tab: 'networks', action: 'create-network' },
      role: 'deployer',
      keywords: CREATION,
    },
    { title: 'Set up alerts', params: { tab: 'alerts' }, role: 'admin', keywords: `${CREATION} target` },
    {
      title: 'Set up backups',
      params: { tab: 'backups' },
      role: 'admin',
      keywords: 'enable disable resume turn on off',
    },
    { title: 'See sessions and login links', params: {}, role: 'viewer', keywords: `${CREATION} end logout` },
    { title: 'See keys and passkeys', params: {}, role: 'viewer', keywords: `${CREATION} revoke` },
    { title: 'Connect a terminal', params: { action: 'add-key' }, role: 'viewer', keywords: 'login' },
  ],
  history: [{ title: 'Read the audit log', params: { tab: 'audit' }, role: 'admin' }],
  routes: [{ title: 'Trace a URL', params: {}, role: 'deployer' }],
} as const satisfies Record<string, readonly Action<never>[]>
