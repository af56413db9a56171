/** The types for Docker's state and for the plan of a migration. See docs/design/migration.md. */
import type { ContainerInspect, ContainerSummary, Mount, RestartPolicy } from '../../shared/api-types/containers.ts'
import type { NetworkCreateRequest } from '../../shared/api-types/networks.ts'
import type { ContainerSpec, SecretSpec, ServiceSpec } from '../../shared/api-types/swarm.ts'
import type { Volume } from '../../shared/api-types/volumes.ts'
import { wantsRoutes } from '../../shared/http-routes/index.ts'

type Labels = Readonly<Record<string, string>>

/** A node of either side. A Compose host is a single manager. */
export interface NamedMachine {
  readonly id: string
  readonly hostname: string
  readonly address: string
  readonly role: string
  readonly architecture: string
  readonly labels: Labels
  readonly engineLabels: Labels
  /** Whether it can start tasks. */
  readonly isActive: boolean
}

export interface OldNode extends NamedMachine {
  /** Missing if its engine cannot be reached. */
  readonly found?: { readonly volumes: readonly Volume[]; readonly running: readonly ContainerSummary[] }
}

export interface OldTask {
  readonly node: string
  /** 0 for a global service. */
  readonly slot: number
  readonly isRunning: boolean
  readonly container: ContainerInspect | undefined
}

/** The information needed to stop a service in Docker, and to start it again as it was. */
export type Original = { readonly name: string; readonly nodes: readonly string[]; readonly running: number } & (
  | { readonly kind: 'swarm'; readonly id: string; readonly spec: ServiceSpec }
  | {
      readonly kind: 'compose'
      readonly project: string
      readonly service: string
      readonly containers: readonly OldContainer[]
      /** Missing in the journals of earlier versions. */
      readonly dependencies?: readonly OldDependency[]
    }
)

export interface OldService {
  readonly name: string
  /** Its stack or Compose project, or else its own name. */
  readonly stack: string
  /** It names networks, secrets and configs without their ids. */
  readonly spec: ServiceSpec
  /** Those that run. Without any, the newest of each slot. */
  readonly tasks: readonly OldTask[]
  readonly original: Original
  readonly differences: readonly MoveDifference[]
}

/** Something about a service or a network that the new cluster would not have. */
export type MoveDifference =
  | { readonly kind: 'note' | 'refusal'; readonly text: string }
  /** The user can accept it with `--confirm`. */
  | { readonly kind: 'question'; readonly text: string }

/** An entry of `depends_on`. */
export interface OldDependency {
  /** The full name of the service. */
  readonly name: string
  readonly mustBeHealthy: boolean
}

export interface OldContainer {
  readonly id: string
  readonly policy: RestartPolicy
  readonly ran: boolean
}

export interface OldNetwork {
  /** The request that creates it in the new cluster. */
  readonly request: NetworkCreateRequest
  readonly differences: readonly MoveDifference[]
}

export interface OldFile {
  readonly kind: 'secret' | 'config'
  readonly id: string
  readonly spec: SecretSpec & { readonly Name: string }
}

export interface DockerSurvey {
  readonly nodes: readonly OldNode[]
  readonly services: readonly OldService[]
  /** By name. */
  readonly networks: ReadonlyMap<string, OldNetwork>
  readonly files: readonly OldFile[]
}

/** A volume or a host directory of one node, and where it goes. */
export interface DataItem {
  /** The journal stores these values. */
  readonly kind: 'volume' | 'folder'
  /** The name or path in Docker. */
  readonly source: string
  readonly target: string
  /** Ids of nodes. */
  readonly from: string
  readonly to: string
  readonly labels: Labels
  readonly isFile: boolean
  /** Whether its tasks can have set `trusted.*` attributes. */
  readonly isPrivileged: boolean
}

export interface DataMeasurement {
  readonly bytes: number
  readonly isEmpty: boolean
  readonly isFile: boolean
  /** For a directory: what its new node has at that path. `same` is this very directory. */
  readonly onTarget?: 'nothing' | 'files' | 'same'
}

/** Names an item on its old node. */
export const sourceKey = ({ source, from }: Pick<DataItem, 'source' | 'from'>): string => `${source}@${from}`
export const targetKey = ({ target, to }: Pick<DataItem, 'target' | 'to'>): string => `${target}@${to}`

export interface NewService {
  readonly spec: ServiceSpec & { readonly Name: string }
  /** So many tasks must run before the migration continues. */
  readonly running: number
  /** The nodes that have its data. Empty if it has none. */
  readonly nodes: readonly string[]
}

export interface MigrationPlan {
  readonly names: readonly string[]
  /** These stop. Traefik and jobs are among them, but get no new service. */
  readonly leaving: readonly OldService[]
  readonly services: readonly NewService[]
  readonly networks: readonly NetworkCreateRequest[]
  readonly files: readonly OldFile[]
  readonly data: readonly DataItem[]
  /** The new node for each old one, by its id. */
  readonly nodes: ReadonlyMap<string, NamedMachine>
  /** The labels that new nodes need for constraints, by their id. */
  readonly nodeLabels: ReadonlyMap<string, Labels>
  readonly notes: readonly string[]
  /** With any of these, nothing moves. */
  readonly problems: readonly string[]
}

export const containerOf = (spec: ServiceSpec): ContainerSpec => spec.TaskTemplate?.ContainerSpec ?? {}
export const mountsOf = (spec: ServiceSpec): readonly Mount[] => containerOf(spec).Mounts ?? []
export const networksOf = (spec: ServiceSpec): readonly string[] =>
  (spec.TaskTemplate?.Networks ?? []).map(({ Target = '' }) => Target)

export const withContainer = (spec: ServiceSpec, fields: ContainerSpec): ServiceSpec => ({
  ...spec,
  TaskTemplate: { ...spec.TaskTemplate, ContainerSpec: { ...containerOf(spec), ...fields } },
})

export const withConstraints = (spec: ServiceSpec, more: readonly string[]): ServiceSpec => {
  const placement = spec.TaskTemplate?.Placement
  const Constraints = [...(placement?.Constraints ?? []), ...more]
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, Placement: { ...placement, Constraints } } }
}

export const isTraefik = ({ spec }: Pick<OldService, 'spec'>): boolean =>
  /(^|\/)traefik(:|@|$)/.test(containerOf(spec).Image ?? '')
export const hasRoutes = ({ spec }: Pick<OldService, 'spec'>): boolean => wantsRoutes(spec.Labels ?? {})

export const COMPOSE_PROJECT = 'com.docker.compose.project'
export const COMPOSE_SERVICE = 'com.docker.compose.service'
/** On the containers and services that a migration runs for itself. */
export const HELPER_LABEL = 'essaim.migration.helper'

export function belongsTo(original: Original, { Labels }: Pick<ContainerSummary, 'Labels'>): boolean {
  return original.kind === 'swarm'
    ? Labels['com.docker.swarm.service.id'] === original.id
    : Labels[COMPOSE_PROJECT] === original.project && Labels[COMPOSE_SERVICE] === original.service
}
