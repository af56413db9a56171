/** Chooses the node of each service with host directories. See docs/design/data-guards.md#host-directories. */
import { MountType, type Node, type ReleaseService, type ServiceSpec } from '../../../../../proto/gen/objects.ts'
import type { DesiredStack, HostPath } from '../../../../../proto/gen/releases.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { HOST_DIRECTORIES_LABEL } from '../../../../shared/volumes/host-directories.ts'
import { mayHaveRun } from '../../../../shared/service-spec/process.ts'
import { belongsOn, takesTasks } from '../../../placement/index.ts'
import { containerOf } from '../../../facts/service-state.ts'
import { listServices } from '../../../facts/stack-index.ts'
import { mayRun } from '../../../task-rules/task-life.ts'
import { cleanSource, hostnameOf, isSpread, listPlaces, listStackVolumes, MOVE_LABEL } from '../../../volumes/index.ts'
import type { ReadView } from '../../../store/index.ts'
import type { Draft } from './draft.ts'
import { toNodeConstraint, withConstraint } from '../model/specs.ts'

/** The node of each service, by the service's name. */
export type Homes = ReadonlyMap<string, Node>

interface Directory extends HostPath {
  readonly isWritable: boolean
  /** The service has `create_host_path`, so its node creates the directory whenever that is missing. */
  readonly createsItself: boolean
}

/** A service that mounts host directories. */
interface Subject {
  readonly name: string
  readonly spec: ServiceSpec
  readonly directories: readonly Directory[]
  /** The nodes that meet its constraints. */
  readonly nodes: readonly Node[]
}

const overlap = (a: string, b: string): boolean => `${a}/`.startsWith(`${b}/`) || `${b}/`.startsWith(`${a}/`)
const isOn = ({ holders }: HostPath, { id }: Node): boolean => holders.some(({ nodeId }) => nodeId === id)
const listPaths = (directories: readonly HostPath[]): readonly string[] => directories.map(({ path }) => path)

const listBinds = (spec: ServiceSpec | undefined) =>
  (containerOf(spec)?.mounts ?? []).filter(({ type }) => type === MountType.BIND)

/**
 * Returns the node of each service that needs one, and adds the directories that must be created to the draft.
 *
 * @throws failed-precondition `host-directory`
 */
export function planHostDirectories(draft: Draft, { services }: DesiredStack, paths: readonly HostPath[]): Homes {
  const { view } = draft.writer
  if (paths.length === 0) return new Map()
  const subjects = services.flatMap((entry) => toSubject(view, entry, paths) ?? [])
  const homes = new HomePlanner(draft).plan(subjects)
  // A step of `pre_start` has the mounts of its service.
  return new Map(
    services.flatMap(({ name, preStartOf }) => {
      const home = homes.get(preStartOf || name)
      return home ? [[name, home] as const] : []
    }),
  )
}

/** Returns undefined if there is nothing to choose for the service. */
function toSubject(
  view: ReadView,
  { name, spec, preStartOf, isCommand }: ReleaseService,
  paths: readonly HostPath[],
): Subject | undefined {
  if (spec === undefined || (preStartOf !== '' && isCommand !== true)) return undefined
  const directories = listBinds(spec).flatMap(({ source, readOnly, bind }) => {
    const found = paths.find(({ path }) => path === cleanSource(source))
    return found ? { ...found, isWritable: !readOnly, createsItself: bind?.createMountpoint === true } : []
  })
  const nodes = [...view.list('node')].filter((node) => belongsOn(spec.task, node))
  return directories.length > 0 && nodes.length > 0 ? { name: preStartOf || name, spec, directories, nodes } : undefined
}

/** Adds a constraint to each service that does not name its node yet. */
export function withHomes(desired: DesiredStack, homes: Homes): DesiredStack {
  const services = desired.services.map((entry) => {
    const home = homes.get(entry.name)
    if (entry.spec === undefined || home === undefined || namesNode(entry.spec)) return entry
    return { ...entry, spec: withConstraint(entry.spec, toNodeConstraint(home)) }
  })
  return { ...desired, services }
}

const namesNode = ({ task }: ServiceSpec): boolean =>
  task?.placement?.constraints.some((each) => /^\s*node\.(id|hostname)\s*==/i.test(each)) === true

/** The file asks for several nodes, or says that any node will do. */
function mayRunAnywhere(spec: ServiceSpec): boolean {
  const { labels = {} } = spec.annotations ?? {}
  return isSpread(spec) || labels[HOST_DIRECTORIES_LABEL] === 'shared' || labels[MOVE_LABEL] === 'cache'
}

/** Sorts by descending scores. The first score that differs decides, and items with equal scores keep their order. */
function sortByScores<T>(items: readonly T[], listScores: (item: T) => readonly (number | boolean)[]): readonly T[] {
  const scored = items.map((item) => ({ item, scores: listScores(item).map(Number) }))
  scored.sort((a, b) => {
    const differences = b.scores.map((score, index) => score - (a.scores[index] ?? 0))
    return differences.find((difference) => difference !== 0) ?? 0
  })
  return scored.map(({ item }) => item)
}

/** Returns the owner of a new directory. Only the image can resolve a user's or group's name, so that means root. */
function parseOwner(spec: ServiceSpec): { readonly UID: number; readonly GID: number } {
  const user = containerOf(spec)?.user ?? ''
  const [, uid = '0', gid = '0'] = /^(\d{1,9})(?::(\d{1,9}))?(?::|$)/.exec(user) ?? []
  return { UID: Number(uid), GID: Number(gid) }
}

class HomePlanner {
  readonly #draft: Draft
  readonly #homes = new Map<string, Node>()
  /** The writable directories of the services that have their node. */
  readonly #placed: { readonly path: string; readonly node: Node }[] = []

  constructor(draft: Draft) {
    this.#draft = draft
  }

  plan(subjects: readonly Subject[]): Homes {
    // A service follows an earlier one that writes to its directory, so those with the least choice come first.
    const ordered = sortByScores(subjects, (subject) => {
      const isWriter = subject.directories.some(({ isWritable }) => isWritable)
      const hasUsedNode = this.#listUsedNodes(subject).length > 0
      return [isWriter, hasUsedNode]
    })
    for (const subject of ordered) {
      const home = mayRunAnywhere(subject.spec) ? undefined : this.#choose(subject)
      this.#planMissing(subject, home)
      if (home === undefined) continue
      this.#homes.set(subject.name, home)
      for (const { path, isWritable } of subject.directories) if (isWritable) this.#placed.push({ path, node: home })
      const constraints = this.#findRunning(subject)?.spec?.task?.placement?.constraints ?? []
      if (!namesNode(subject.spec) && !constraints.includes(toNodeConstraint(home)))
        this.#draft.report({
          kind: 'tied-by-host-directory',
          service: subject.name,
          node: this.#nameOf(home),
          paths: listPaths(subject.directories),
        })
    }
    return this.#homes
  }

  #nameOf({ id }: Pick<Node, 'id'>): string {
    return hostnameOf(this.#draft.writer.view, id)
  }

  #findRunning({ name }: Subject) {
    const { view, stack } = this.#draft.writer
    return listServices(view, stack).find((service) => nameOf(service) === name)
  }

  /** Returns the directories that the running service mounts already. */
  #listKept(subject: Subject): readonly Directory[] {
    const sources = listBinds(this.#findRunning(subject)?.spec).map(({ source }) => cleanSource(source))
    return subject.directories.filter(({ path }) => sources.includes(path))
  }

  /** Returns the allowed nodes on which the service has used one of its directories. */
  #listUsedNodes(subject: Subject): readonly Node[] {
    const { view } = this.#draft.writer
    const service = this.#findRunning(subject)
    if (service === undefined || this.#listKept(subject).length === 0) return []
    const constraints = service.spec?.task?.placement?.constraints ?? []
    const tied = subject.nodes.filter((node) => constraints.includes(toNodeConstraint(node)))
    // After a drain, the user may have moved the directory.
    const hasLostAll = (node: Node): boolean =>
      this.#listKept(subject).every(
        (each) => !isOn(each, node) && !each.silentNodeIds.includes(node.id) && each.holders.length > 0,
      )
    if (tied.length > 0) return tied.filter((node) => takesTasks(node) || !hasLostAll(node))
    const tasks = [...view.tasks({ serviceId: service.id })]
    const running = tasks.filter((task) => mayRun(task) && mayHaveRun(task.status))
    const users = running.length > 0 ? running : listPlaces(view, service)
    return subject.nodes.filter(({ id }) => users.some(({ nodeId }) => nodeId === id))
  }

  /** Returns undefined if the service needs no particular node. */
  #choose(subject: Subject): Node | undefined {
    const { name, directories, nodes } = subject
    const partner = this.#placed.find(
      ({ path, node }) => nodes.includes(node) && directories.some((each) => overlap(each.path, path)),
    )
    const isEverywhere = (each: Directory): boolean =>
      nodes.every((node) => isOn(each, node) || each.silentNodeIds.includes(node.id))
    const isWriter = directories.some(({ isWritable }) => isWritable)
    if (!isWriter && partner === undefined && directories.every(isEverywhere)) return undefined
    const [used, ...others] = this.#listUsedNodes(subject)
    if (others.length === 0) return used ?? partner?.node ?? this.#chooseByFiles(subject)
    if (isWriter) this.#draft.report({ kind: 'scattered-host-directory', service: name, paths: listPaths(directories) })
    return undefined
  }

  /** Chooses the node that has files in the most directories, and reports if another node may have the right ones. */
  #chooseByFiles(subject: Subject): Node | undefined {
    const { name, directories, nodes } = subject
    const present = directories.filter(({ holders }) => holders.length > 0)
    const holders = nodes.filter((node) => present.every((each) => isOn(each, node)))
    const listFilled = ({ id }: Node) =>
      present.flatMap((each) =>
        each.holders.filter(({ nodeId, hasFiles }) => each.isWritable && hasFiles && nodeId === id),
      )
    const candidates = this.#rank(subject, holders.length > 0 ? holders : nodes)
    const [best, ...rest] = sortByScores(candidates, (node) => [listFilled(node).length])
    if (best === undefined || nodes.length === 1) return best
    const identityOn = (node: Node): string =>
      listFilled(node)
        .map(({ identity }) => identity)
        .join()
    const rivals = rest.filter((node) => listFilled(node).length > 0 && identityOn(node) !== identityOn(best))
    const silent = nodes.filter(
      ({ id }) => listFilled(best).length === 0 && present.some((each) => each.silentNodeIds.includes(id)),
    )
    const isAmbiguous = rivals.length > 0 || silent.length > 0
    if (isAmbiguous && !this.#hasLeft(subject, best))
      this.#draft.report({
        kind: 'ambiguous-host-directory',
        service: name,
        paths: listPaths(present),
        node: this.#nameOf(best),
        nodesWithOtherFiles: rivals.map((node) => this.#nameOf(node)),
        silentNodes: silent.map((node) => this.#nameOf(node)),
      })
    return best
  }

  /** Returns whether a removed service of this name has used one of the directories on the node. */
  #hasLeft({ name, directories }: Subject, { left }: Node): boolean {
    return (left?.directories ?? []).some(
      ({ serviceName, source }) => serviceName === name && directories.some(({ path }) => path === source),
    )
  }

  /** Sorts the best node first. The result depends only on the store, because a release is planned several times. */
  #rank(subject: Subject, nodes: readonly Node[]): readonly Node[] {
    const { view, stack } = this.#draft.writer
    const sources = containerOf(subject.spec)?.mounts.map(({ source }) => source) ?? []
    const volumes = listStackVolumes(view, stack)
    const tasks = listServices(view, stack).flatMap(({ id }) => [...view.tasks({ serviceId: id })].filter(mayRun))
    const byId = nodes.toSorted((a, b) => (a.id < b.id ? -1 : 1))
    return sortByScores(byId, (node) => {
      const hasEarlierFiles = this.#hasLeft(subject, node)
      const ownVolumeCount = volumes.filter(({ nodeId, name }) => nodeId === node.id && sources.includes(name)).length
      const isHomeOfOthers = [...this.#homes.values()].includes(node)
      const stackObjectCount = [...volumes, ...tasks].filter(({ nodeId }) => nodeId === node.id).length
      const memoryBytes = node.description?.resources?.memoryBytes ?? 0
      return [hasEarlierFiles, takesTasks(node), ownVolumeCount, isHomeOfOthers, stackObjectCount, memoryBytes]
    })
  }

  /** Creates the directories that the node lacks, or says why the tasks cannot start. */
  #planMissing(subject: Subject, home: Node | undefined): void {
    const draft = this.#draft
    const { hostDirectories } = draft
    const service = subject.name
    const kept = this.#listUsedNodes(subject).length > 0 ? this.#listKept(subject) : []
    for (const directory of subject.directories) {
      const { path, holders, silentNodeIds, createsItself } = directory
      const isAbsent = home ? !isOn(directory, home) : holders.length === 0
      const isUnknown = home ? silentNodeIds.includes(home.id) && kept.includes(directory) : silentNodeIds.length > 0
      const isPlanned = hostDirectories.some(({ Path, NodeID }) => Path === path && NodeID === home?.id)
      if (!isAbsent || isUnknown || isPlanned) continue
      // An empty directory must not take the place of one that the running service has lost.
      if (home === undefined || kept.includes(directory)) {
        if (!createsItself)
          draft.report({ kind: 'missing-host-directory', service, path, node: home && this.#nameOf(home) })
        continue
      }
      const node = this.#nameOf(home)
      const obstacle = this.#findObstacle(subject, directory)
      if (obstacle !== undefined) draft.report({ kind: 'uncreatable-host-directory', service, path, node, obstacle })
      if (createsItself) continue
      if (!directory.isWritable) draft.report({ kind: 'empty-host-directory', service, path })
      hostDirectories.push({ NodeID: home.id, Path: path, ...parseOwner(subject.spec) })
    }
  }

  /** Returns why an empty directory must not be created, as a clause with advice. */
  #findObstacle(subject: Subject, directory: Directory): string | undefined {
    const { holders, silentNodeIds, createsItself, mayCreate } = directory
    const [holder] = holders.filter(({ hasFiles }) => hasFiles || !createsItself)
    const [silent] = silentNodeIds
    const byHand = 'create it there yourself'
    // A file that names the node has chosen a new directory there, and the plan asks about leaving the old one.
    if (createsItself && subject.nodes.length === 1) return undefined
    if (holder !== undefined)
      return `the node ${this.#nameOf({ id: holder.nodeId })} has it; change the constraints, copy the files, or ${byHand}`
    if (silent !== undefined)
      return `the node ${this.#nameOf({ id: silent })} has not responded; try again, or ${byHand}`
    if (createsItself) return undefined
    if (this.#listKept(subject).includes(directory) && this.#hasRun(subject))
      return `the service has used it on a node that no longer has it; restore its files, or ${byHand}`
    if (this.#draft.writer.deployerId !== '') return "only an admin's release creates a host directory"
    return mayCreate ? undefined : `it is not created; correct the path, or ${byHand}`
  }

  #hasRun(subject: Subject): boolean {
    const service = this.#findRunning(subject)
    return service !== undefined && (service.data !== undefined || namesNode(service.spec ?? subject.spec))
  }
}
