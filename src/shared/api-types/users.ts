/** Users and the audit log: what clients may load. The schemas are in `routes/`. */

export type * from './routes/users.ts'

/** Each role may do all that the roles before it may. */
export const ROLES = ['viewer', 'deployer', 'admin'] as const
export type UserRole = (typeof ROLES)[number]

/** In the stacks of a viewer, this stands for all stacks and for objects without a stack. */
export const ALL_STACKS = '*'

/** With a stack's name after it, this is the name and the id under which `/users/{id}` has the grants of that stack. */
export const STACK_ACCOUNT = 'stack:'

/** What an admin can grant, with the flag of `essaim user` for it. */
export const GRANTS = {
  Stacks: { flag: 'stack', help: 'Stack that the user may see or deploy' },
  ViewedStacks: { flag: 'view', help: 'Further stack that a deployer may only see, as a viewer does' },
  Domains: { flag: 'domain', help: 'Host name for routes, or *.example.org for all unused names below it' },
  Ports: { flag: 'port', help: 'Port or range that may be published, such as 8080 or 9000-9010' },
  Networks: { flag: 'network', help: 'Network of others that services may join' },
  Secrets: { flag: 'secret', help: 'Secret of others that services may use' },
  Configs: { flag: 'config', help: 'Config of others that services may use' },
  Volumes: { flag: 'volume', help: 'Volume of others that services may mount' },
  Middlewares: { flag: 'middleware', help: 'HTTP middleware of others that routes may use' },
  HostFolders: { flag: 'host-folder', help: 'Folder of the nodes that services may mount, as PATH or PATH:ro' },
  Registries: { flag: 'registry', help: 'Registry that may be used in addition to the large public ones' },
  Images: { flag: 'image', help: "Image on the managers that may be used without a registry's permission" },
} as const
export type GrantName = keyof typeof GRANTS
export const GRANT_NAMES = Object.keys(GRANTS) as readonly GrantName[]
export const STACK_GRANT_NAMES = GRANT_NAMES.filter((name) => name !== 'Stacks' && name !== 'ViewedStacks')
