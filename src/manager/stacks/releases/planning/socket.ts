/**
 * Gives Essaim's socket to the services of a Compose file that mount Docker's, such as the project's own Traefik. Such
 * a program sees only the containers of its node, so the stack gets a constraint for one node.
 */
import { MountType, NodeRole } from '../../../../../proto/gen/objects.ts'
import type { Mount, Node, ReleaseService, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../../proto/gen/releases.ts'
import { isDelegated } from '../../../../shared/access/index.ts'
import { containsEssaimSocket, ESSAIM_SOCKET, isDockerSocket } from '../../../../shared/base/engine-sockets.ts'
import { isDockerVolumes } from '../../../../shared/volumes/docker-root.ts'
import { belongsOn, takesTasks } from '../../../placement/index.ts'
import { containerOf } from '../../../facts/service-state.ts'
import { listServices } from '../../../facts/stack-index.ts'
import { isDrained, mayRun } from '../../../task-rules/task-life.ts'
import { listStackVolumes } from '../../../volumes/index.ts'
import type { Draft } from './draft.ts'
import { findService } from '../model/records.ts'
import { toNodeConstraint, withConstraint, withContainer } from '../model/specs.ts'
import type { Writer } from '../model/writes.ts'

/**
 * Returns the stack with the mounts and constraints that it needs for that.
 * @param homes the nodes of the stack's host directories
 */
export function planSocket(draft: Draft, desired: DesiredStack, homes: readonly Node[]): DesiredStack {
  const users = desired.services.filter((entry) => getsSocket(draft.writer, entry))
  if (users.length === 0) return desired
  const newUsers = users.filter((entry) => !listRunningBinds(draft.writer, entry).includes(ESSAIM_SOCKET))
  const isPlaced = desired.services.some(({ spec }) => hasPlacement(spec))
  const node = isPlaced ? undefined : chooseNode(draft, desired, homes)
  if (isPlaced) for (const { name } of newUsers) draft.report({ kind: 'socket-of-one-node', service: name })
  const services = desired.services.map((entry) => {
    const spec = entry.spec && users.includes(entry) ? withSocket(entry.spec) : entry.spec
    return { ...entry, spec: spec && node ? withConstraint(spec, toNodeConstraint(node)) : spec }
  })
  return { ...desired, services }
}

/**
 * Asks before a service gets Essaim's socket, by whichever path, or all volumes. The question about the socket covers
 * both. Call this before the services are planned.
 */
export function askAboutSocket(draft: Draft, { services }: DesiredStack): void {
  const { view, stack } = draft.writer
  for (const { name, preStartOf, spec } of services) {
    const path = findSocketPath(spec)
    const running = findService(view, stack, preStartOf || name)?.spec
    if (path !== undefined && findSocketPath(running) === undefined)
      draft.report({ kind: 'socket', service: name, path })
    const getsVolumes = listBinds(spec).some(isDockerVolumes) && !listBinds(running).some(isDockerVolumes)
    if (getsVolumes && path === undefined) draft.report({ kind: 'all-volumes', service: name })
  }
}

/** A volume of the driver `local` can mount a host path too, as its device. */
function findSocketPath(spec: ServiceSpec | undefined): string | undefined {
  const devices = (containerOf(spec)?.mounts ?? []).flatMap(({ volume }) => volume?.driverOptions['device'] ?? [])
  return [...listBinds(spec), ...devices].filter((path) => path.startsWith('/')).find(containsEssaimSocket)
}

const isBind = ({ type }: Mount): boolean => type === MountType.BIND

const listBinds = (spec: ServiceSpec | undefined): readonly string[] =>
  (containerOf(spec)?.mounts ?? []).filter(isBind).map(({ source }) => source)

/** A step of `pre_start` has the mounts of its service. */
const listRunningBinds = ({ view, stack }: Writer, { name, preStartOf }: ReleaseService): readonly string[] =>
  listBinds(findService(view, stack, preStartOf || name)?.spec)

function getsSocket(writer: Writer, entry: ReleaseService): boolean {
  if (!listBinds(entry.spec).some(isDockerSocket)) return false
  const running = listRunningBinds(writer, entry)
  // It may be meant for a dockerd that runs beside Essaim.
  if (running.some(isDockerSocket)) return false
  // A delegated stack is refused for either socket, so its error names the one in the file.
  return !isDelegated(writer.view, writer.stack) || running.includes(ESSAIM_SOCKET)
}

function withSocket(spec: ServiceSpec): ServiceSpec {
  const mounts = (containerOf(spec)?.mounts ?? []).map((mount) =>
    isBind(mount) && isDockerSocket(mount.source) ? { ...mount, source: ESSAIM_SOCKET } : mount,
  )
  return withContainer(spec, { mounts })
}

/** The key `platform` gives a constraint too, but its author has not thought of several nodes. */
function hasPlacement(spec: ServiceSpec | undefined): boolean {
  const { constraints = [], preferences = [], maxReplicasPerNode = 0 } = spec?.task?.placement ?? {}
  const isGlobal = spec?.mode?.mode?.$case.startsWith('global') === true
  const hasConstraint = constraints.some((each) => !each.startsWith('node.platform.'))
  return isGlobal || hasConstraint || preferences.length > 0 || maxReplicasPerNode > 0
}

/**
 * Returns the stack's node, unless that is drained or gone. Otherwise prefers the node with most of its volumes, then
 * with most of its tasks, and then a manager. Returns undefined if no node suits all services.
 */
function chooseNode(draft: Draft, { services }: DesiredStack, homes: readonly Node[]): Node | undefined {
  const { view, stack } = draft.writer
  const running = listServices(view, stack)
  const suitable = [...view.list('node')].filter(
    (node) => services.every(({ spec }) => belongsOn(spec?.task, node)) && homes.every(({ id }) => id === node.id),
  )
  const constraints = running.flatMap(({ spec }) => spec?.task?.placement?.constraints ?? [])
  const current = suitable.find((node) => constraints.includes(toNodeConstraint(node)) && !isDrained(node))
  if (current !== undefined) return current

  const volumes = listStackVolumes(view, stack)
  const tasks = running.flatMap(({ id }) => [...view.tasks({ serviceId: id })].filter(mayRun))
  const count = (objects: readonly { readonly nodeId: string }[], { id }: Node): number =>
    objects.filter(({ nodeId }) => nodeId === id).length
  const [best] = suitable
    .filter(takesTasks)
    .sort(
      (a, b) =>
        count(volumes, b) - count(volumes, a) ||
        count(tasks, b) - count(tasks, a) ||
        Number(b.role === NodeRole.MANAGER) - Number(a.role === NodeRole.MANAGER) ||
        (a.id < b.id ? -1 : 1),
    )
  if (best !== undefined) draft.report({ kind: 'tied-by-socket', stack, node: best.description?.hostname ?? best.id })
  return best
}
