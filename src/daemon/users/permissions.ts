/**
 * Names the permissions that a request grants or revokes, for the audit log. It reads only fields that cannot hold a
 * secret.
 */
import { NodeAvailability, NodeRole, type Service } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { GRANT_NAMES, GRANTS } from '../../shared/api-types/users.ts'
import type { ControlClient } from '../../api/control-client.ts'
import { serviceSpecToJson } from '../../api/convert/services.ts'
import { STACK_ACTIONS } from '../../shared/api-types/stops.ts'
import { userToJson } from '../../api/routes/access/users.ts'
import type { ApiRequest } from '../../api/server.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'

/** The permissions that an object has before a request changes it. */
export interface StoredPermissions {
  readonly permissions: readonly string[]
  /** By id, because clients send either. */
  readonly networkNames?: ReadonlyMap<unknown, string>
  /** For a stack: the permissions of each service, by its name. */
  readonly services?: ReadonlyMap<unknown, readonly string[]>
}

const LOOKUP_TIMEOUT_MS = 1_000

/** @param key method and path of the route */
export async function readStoredPermissions(
  control: ControlClient,
  key: string,
  reference: string,
): Promise<StoredPermissions> {
  const signal = AbortSignal.timeout(LOOKUP_TIMEOUT_MS)
  if (key === 'POST /users/{id}/update') {
    const { users } = await control.getAccess({ knownRevision: -1 }, signal)
    const user = users.find((each) => nameOf(each) === reference) ?? users.find(({ id }) => id === reference)
    return { permissions: ofUser(user && userToJson(user).Spec) }
  }
  if (key === 'POST /nodes/{id}/update') {
    const { spec } = await control.getNode({ reference }, signal)
    const Role = spec?.desiredRole === NodeRole.MANAGER ? 'manager' : 'worker'
    const [state] = Object.entries(NodeAvailability).find(([, value]) => value === spec?.availability) ?? []
    return { permissions: ofNode({ Role, Availability: state?.toLowerCase(), Labels: spec?.annotations?.labels }) }
  }
  if (key === 'POST /swarm/update') {
    const { unlockKey } = await control.getCluster({ reference: '' }, signal)
    return { permissions: unlockKey === '' ? [] : ['autolock'] }
  }
  if (key === RELEASE) return readStackPermissions(control, reference, signal)
  if (!SERVICE_WRITE.test(key)) return { permissions: [] }
  const [{ networks }, service] = await Promise.all([
    control.listNetworks({ filters: {} }, signal),
    reference === '' ? undefined : control.getService({ reference }, signal),
  ])
  const networkNames = new Map(networks.map((network) => [network.id, nameOf(network)]))
  return { networkNames, permissions: ofService(service?.spec && serviceSpecToJson(service.spec), networkNames) }
}

async function readStackPermissions(
  control: ControlClient,
  stack: string,
  signal: AbortSignal,
): Promise<StoredPermissions> {
  const [{ networks }, list] = await Promise.all([
    control.listNetworks({ filters: {} }, signal),
    control.listServices({ filters: { label: { values: [`${STACK_LABEL}=${stack}`] } } }, signal),
  ])
  const networkNames = new Map(networks.map((network) => [network.id, nameOf(network)]))
  const toPermissions = ({ spec }: Service): readonly string[] =>
    ofMember(spec && serviceSpecToJson(spec), networkNames)
  const services = new Map(list.services.map((service) => [nameOf(service), toPermissions(service)]))
  return { networkNames, services, permissions: [...services.values()].flat() }
}

export const RELEASE = 'POST /stacks/{name}/releases'
const SERVICE_WRITE = /^POST \/services\/(create|\{id\}\/update)$/

const ROTATIONS = {
  rotateWorkerToken: 'new worker token',
  rotateManagerToken: 'new manager token',
  rotateManagerUnlockKey: 'new unlock key',
}

/** Returns the permissions that the object has if the request succeeds. */
export function listSentPermissions(
  key: string,
  { received, query }: ApiRequest['exchange'],
  stored: StoredPermissions = { permissions: [] },
): readonly string[] {
  const { permissions, networkNames = new Map<unknown, string>() } = stored
  if (key === RELEASE) return listReleasePermissions(received, stored)
  // A rollback ignores the body.
  if (SERVICE_WRITE.test(key))
    return key.endsWith('/update') && /^(previous|\d+)$/.test(query.text('rollback') ?? '')
      ? permissions
      : ofService(received, networkNames)
  if (/^POST \/users\/(create|\{id\}\/update)$/.test(key)) return ofUser(received)
  if (key === 'POST /nodes/{id}/update') return ofNode(received)
  if (/^POST \/(containers\/(create|\{id\}\/exec)|volumes\/create)$/.test(key)) return ofContainer(received)
  if (key !== 'POST /swarm/update') return []
  // As in dockerd, every value but these is true.
  const isOn = (name: string): boolean => !/^(|0|no|false|none)$/i.test(query.text(name)?.trim() ?? '')
  return [
    ...Object.entries(ROTATIONS).flatMap(([name, text]) => (isOn(name) ? text : [])),
    ...named('autolock', received, 'EncryptionConfig.AutoLockManagers'),
  ]
}

/** Reads a field as the routes do: in any case, and the last of several spellings. */
export function readField(from: unknown, name: string): unknown {
  const fields = typeof from === 'object' && from !== null ? Object.entries(from) : []
  return fields.findLast(([key, value]) => key.toLowerCase() === name.toLowerCase() && value !== null)?.[1]
}

const read = (from: unknown, path: string): unknown => path.split('.').reduce(readField, from)

const toList = (value: unknown): readonly unknown[] => (Array.isArray(value) ? value : [value])

/** Returns `<noun> <value>` for each value at the path, or only the noun for `true`. */
function named(noun: string, from: unknown, path: string): readonly string[] {
  return toList(read(from, path)).flatMap((value) => {
    if (value === true) return noun
    return value && (typeof value === 'string' || typeof value === 'number') ? `${noun} ${value}` : []
  })
}

const namedInEach = (noun: string, list: unknown, path: string): readonly string[] =>
  toList(list).flatMap((each) => named(noun, each, path))

function ofMounts(mounts: unknown): readonly string[] {
  return toList(mounts).flatMap((mount) => {
    const type = read(mount, 'Type')
    const own = type === 'bind' || type === 'volume' ? named(type === 'bind' ? 'mount' : 'volume', mount, 'Source') : []
    const mode = read(mount, 'ReadOnly') === true ? ':ro' : ''
    return [...named('device', mount, 'VolumeOptions.DriverConfig.Options.device'), ...own.map((each) => each + mode)]
  })
}

function ofUser(spec: unknown): readonly string[] {
  const limits = { MemoryBytes: 'memory', NanoCPUs: 'nano-cpus', Tasks: 'tasks', ImageBytes: 'images' }
  return [
    ...named('role', spec, 'Role'),
    ...GRANT_NAMES.toReversed().flatMap((grant) => named(GRANTS[grant].flag, spec, `Grants.${grant}`)),
    ...Object.entries(limits).flatMap(([field, noun]) => named(`limit-${noun}`, spec, `Limits.${field}`)),
    ...named('workers-only', spec, 'Limits.WorkersOnly'),
  ]
}

function ofService(spec: unknown, networkNames: ReadonlyMap<unknown, string>): readonly string[] {
  const container = read(spec, 'TaskTemplate.ContainerSpec')
  const networks = [...toList(read(spec, 'TaskTemplate.Networks')), ...toList(read(spec, 'Networks'))]
    .map((each) => read(each, 'Target'))
    .map((target) => ({ name: networkNames.get(target) ?? target }))
  return [
    ...ofPrivileges(container),
    ...named('capability', container, 'CapabilityAdd'),
    ...ofMounts(read(container, 'Mounts')),
    ...namedInEach('network', networks, 'name'),
    ...namedInEach('port', read(spec, 'EndpointSpec.Ports'), 'PublishedPort'),
    ...namedInEach('secret', read(container, 'Secrets'), 'SecretName'),
    ...namedInEach('config', read(container, 'Configs'), 'ConfigName'),
  ]
}

/** A release names a secret or config by its first version, so `_v2` is left out. */
function ofMember(spec: unknown, networkNames: ReadonlyMap<unknown, string>): readonly string[] {
  const [service = ''] = named('for', spec, 'Name')
  return ofService(spec, networkNames).map(
    (permission) => `${permission.replace(/^((?:secret|config) .*)_v\d+$/, '$1')} ${service}`,
  )
}

/** Returns the permissions that the stack has if a request for a release succeeds. */
export function listReleasePermissions(
  request: unknown,
  { permissions, networkNames = new Map(), services }: StoredPermissions,
): readonly string[] {
  const sent = read(request, 'Services')
  if (sent === undefined) return permissions
  const specs = toList(sent).flatMap((each) => [read(each, 'Spec'), ...toList(read(each, 'PreStart') ?? [])])
  const names = new Set(specs.map((spec) => read(spec, 'Name')))
  const others = read(request, 'Prune') === true ? [] : [...(services ?? [])].filter(([name]) => !names.has(name))
  return [...specs.flatMap((spec) => ofMember(spec, networkNames)), ...others.flatMap(([, own]) => own)]
}

/** Returns what a request about a stack or a backup asks for, or ''. */
export function describeRequest(key: string, { received, params, query }: ApiRequest['exchange']): string {
  const describe = (): readonly string[] => {
    if (key === 'POST /stacks/{name}/variables') {
      const names = Object.keys(Object(read(received, 'Set')) as object)
      // A refused name may be a misplaced value, but such a request has no details.
      return [...named('set', { names }, 'names'), ...named('removed', received, 'Remove')]
    }
    if (key === 'POST /stacks/{name}/containment') return [read(received, 'Contained') === true ? 'on' : 'off']
    if (STACK_ACTIONS.some((action) => key === `POST /stacks/{name}/${action}`))
      return named('service', received, 'Services')
    if (key === 'POST /stacks/{name}/git')
      return Object.entries(GIT_FIELDS).flatMap(([field, noun]) => named(noun, received, field))
    if (key.startsWith('POST /backups/') || key.startsWith('POST /volume-history/'))
      return [
        ...named('volume', { names: query.all('volume') }, 'names'),
        ...Object.entries(RESTORE_FIELDS).flatMap(([field, noun]) => named(noun, received, field)),
      ]
    if (key !== RELEASE) return named('release', params, 'number')
    if (read(received, 'ApplyVariables') === true) return ['new variables']
    const rollback = read(received, 'RollbackTo')
    if (typeof rollback === 'number') return [rollback === 0 ? 'rollback' : `rollback to release ${rollback}`]
    return [...named('commit', received, 'Commit'), ...named('data from', received, 'DataFrom')]
  }
  return describe().join(', ')
}

/** An address with a password is refused, and a refused request has no details. */
const GIT_FIELDS = {
  URL: 'repository',
  AdminRights: 'admin rights',
  'Previews.Pattern': 'previews',
  'Previews.DataFrom': 'data from',
}
const RESTORE_FIELDS = { Volumes: 'volume', Volume: 'volume', As: 'as', Stack: 'for the stack' }

/** For containers, execs and volumes. */
function ofContainer(request: unknown): readonly string[] {
  const host = read(request, 'HostConfig')
  return [
    ...[request, host].flatMap(ofPrivileges),
    ...named('capability', host, 'CapAdd'),
    ...named('mount', host, 'Binds'),
    ...ofMounts(read(host, 'Mounts')),
    ...named('device', request, 'DriverOpts.device'),
    ...(read(host, 'NetworkMode') === 'host' ? ['network host'] : []),
  ]
}

function ofPrivileges(settings: unknown): readonly string[] {
  const modes = ['Pid', 'Ipc', 'Userns'].filter((kind) => read(settings, `${kind}Mode`) === 'host')
  return [
    ...named('privileged', settings, 'Privileged'),
    ...modes.map((kind) => `${kind.toLowerCase()} host`),
    ...namedInEach('device', read(settings, 'Devices'), 'PathOnHost'),
    // A value may be a whole seccomp profile.
    ...named('security-opt', settings, 'SecurityOpt').map((option) => option.replace(/\{.*/s, '…')),
    ...(['Seccomp', 'AppArmor'] as const).flatMap((kind) =>
      named(kind.toLowerCase(), settings, `Privileges.${kind}.Mode`).filter((mode) => !mode.endsWith(' default')),
    ),
  ]
}

const ofNode = (spec: unknown): readonly string[] => [
  ...named('role', spec, 'Role'),
  ...named('availability', spec, 'Availability'),
  // Labels decide which tasks and secrets a node gets. Their values may be anything.
  ...Object.keys(Object(read(spec, 'Labels')) as object).map((key) => `label ${key}`),
]

/** Returns `+new -old`, or ''. */
export function formatChanges(before: readonly string[], after: readonly string[]): string {
  const old = new Set(before)
  const now = new Set(after)
  const signed = (sign: string, permissions: Set<string>): string[] =>
    [...permissions].map((permission) => sign + permission)
  return [...signed('+', now.difference(old)), ...signed('-', old.difference(now))].join(', ')
}
