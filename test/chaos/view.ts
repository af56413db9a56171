/** Reads the state of the cluster from the Engine API. */
import type { ListedTask } from '../kit/service-tasks.ts'
import { PRESENT, type Facts } from './ledger.ts'
import type { Machine } from './machine.ts'

export interface ListedNode {
  readonly ID: string
  readonly Description?: { readonly Hostname?: string }
  readonly Spec: { readonly Role: string; readonly Availability: string }
  readonly Status: { readonly State: string; readonly Addr: string; readonly Conditions?: unknown }
  readonly ManagerStatus?: { readonly Reachability: string; readonly Leader?: boolean; readonly Addr: string }
}

interface ListedService {
  readonly ID: string
  readonly StopStatus?: { readonly Starting: boolean }
  readonly Spec: { readonly Name: string; readonly Mode: { readonly Replicated?: { readonly Replicas: number } } }
}

export interface ListedContainer {
  readonly Id: string
  readonly NetworkSettings: { readonly Networks: Readonly<Record<string, { readonly IPAddress: string }>> }
  readonly State: string
  readonly Labels: Readonly<Record<string, string>>
}

export interface SwarmInfo {
  readonly NodeID: string
  readonly LocalNodeState: string
  readonly ControlAvailable: boolean
  readonly Error: string
}

interface Swarm {
  readonly RootRotationInProgress: boolean
  readonly Spec: { readonly EncryptionConfig: { readonly AutoLockManagers: boolean } }
}

export type Task = ListedTask & { readonly ServiceID: string; readonly Stopped?: boolean }

export interface View {
  readonly nodes: readonly ListedNode[]
  /** Without `galleryServices`. */
  readonly services: readonly ListedService[]
  /** Releases change these, so they have their own checks, and are not among the facts. */
  readonly galleryServices: readonly ListedService[]
  readonly tasks: readonly Task[]
  /** The tasks whose state and desired state are running. */
  readonly running: readonly Task[]
  readonly isRotating: boolean
  readonly facts: Facts
}

/** The stack of the soak test. */
export const GALLERY = 'gallery'

export const TASK_LABEL = 'com.docker.swarm.task.id'

export const nameOf = (node: ListedNode): string => node.Description?.Hostname ?? node.ID

export const swarmInfo = async (machine: Machine): Promise<SwarmInfo> =>
  (await machine.get<{ readonly Swarm: SwarmInfo }>('/info')).Swarm

export const containersOf = (machine: Machine): Promise<readonly ListedContainer[]> =>
  machine.get('/containers/json?all=1')

/** Reads the cluster's state. @throws if the machine is not a manager, or has no leader */
export async function viewFrom(manager: Machine): Promise<View> {
  type Named = readonly { readonly Spec: { readonly Name: string } }[]
  const nodes = await manager.get<readonly ListedNode[]>('/nodes')
  const [allServices, tasks, secrets, configs, swarm] = await Promise.all([
    manager.get<readonly ListedService[]>('/services'),
    manager.get<readonly Task[]>('/tasks'),
    manager.get<Named>('/secrets'),
    manager.get<Named>('/configs'),
    manager.get<Swarm>('/swarm'),
  ])
  const galleryServices = allServices.filter(({ Spec }) => Spec.Name.startsWith(`${GALLERY}_`))
  const services = allServices.filter((service) => !galleryServices.includes(service))
  const facts = new Map([['autolock', String(swarm.Spec.EncryptionConfig.AutoLockManagers)]])
  for (const { Spec } of services) facts.set(`service ${Spec.Name}`, String(Spec.Mode.Replicated?.Replicas))
  for (const { Spec } of secrets) facts.set(`secret ${Spec.Name}`, PRESENT)
  for (const { Spec } of configs) facts.set(`config ${Spec.Name}`, PRESENT)
  for (const node of nodes) if (node.Spec.Role === 'manager') facts.set(`manager ${nameOf(node)}`, PRESENT)
  const running = tasks.filter(({ DesiredState, Status }) => DesiredState === 'running' && Status.State === 'running')
  return { nodes, services, galleryServices, tasks, running, isRotating: swarm.RootRotationInProgress, facts }
}

/**
 * Returns the overlay networks and each machine's images. Read them only from a healthy cluster: as in Docker, a
 * manager without a leader lists only its local networks.
 */
export async function inventoryOf(manager: Machine, machines: readonly Machine[]): Promise<Facts> {
  const networks = await manager.get<readonly { readonly Name: string; readonly Scope: string }[]>('/networks')
  const overlays = networks.filter(({ Name, Scope }) => Scope === 'swarm' && !Name.startsWith(`${GALLERY}_`))
  const keys = overlays.map(({ Name }) => `network ${Name}`)
  for (const machine of machines) {
    const images = await machine.get<readonly { readonly RepoTags: readonly string[] | null }[]>('/images/json')
    const tags = images.flatMap(({ RepoTags }) => RepoTags ?? [])
    keys.push(...tags.filter((tag) => tag.startsWith(`${machine.name}:`)).map((tag) => `image ${tag}`))
  }
  return new Map(keys.map((key) => [key, PRESENT]))
}

/** Returns the names of all things of one kind, such as `service`. */
export function namesIn(facts: Facts, kind: string): readonly string[] {
  return [...facts.keys()].flatMap((key) => (key.startsWith(`${kind} `) ? [key.slice(kind.length + 1)] : [])).sort()
}
