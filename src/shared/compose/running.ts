/** The objects of a stack in the cluster. */
import type { Mount } from '../api-types/containers.ts'
import type { StackSpecs } from '../api-types/releases.ts'
import type { VariableUsage } from '../api-types/stack-variables.ts'
import type { ContainerSpec, ServiceSpec } from '../api-types/swarm.ts'
import { containerOf } from './specs.ts'

/** The objects have the format of the Engine API. */
export interface RunningStack {
  /** The `Spec` of each service of the stack. */
  readonly specs: readonly ServiceSpec[]
  /** The specs of the stack's earlier releases. */
  readonly earlierSpecs: readonly ServiceSpec[]
  /** The names of the stack's volumes. */
  readonly volumes: readonly string[]
  /** See `StackSpecs`. */
  readonly filledVolumes: readonly string[]
  /** See `StackSpecs.WholeContexts`. If it is absent, all builds need their whole contexts. */
  readonly wholeContexts?: readonly string[] | undefined
  /** All networks that the user sees. */
  readonly networks: StackSpecs['Networks']
  readonly variableUsage?: VariableUsage | undefined
  /** See `StackSpecs.Sources`. */
  readonly sources?: StackSpecs['Sources']
}

export const toRunningStack = ({
  Specs,
  EarlierSpecs,
  Volumes,
  FilledVolumes,
  Networks,
  WholeContexts,
  VariableUsage,
  Sources,
}: StackSpecs): RunningStack => ({
  specs: Specs,
  earlierSpecs: EarlierSpecs,
  volumes: Volumes,
  filledVolumes: FilledVolumes,
  networks: Networks,
  wholeContexts: WholeContexts,
  variableUsage: VariableUsage,
  sources: Sources,
})

export const NOTHING_RUNS: RunningStack = {
  specs: [],
  earlierSpecs: [],
  volumes: [],
  filledVolumes: [],
  networks: [],
}

export interface RunningService {
  readonly name: string
  readonly labels: Readonly<Record<string, string>>
  readonly container: ContainerSpec
  readonly mounts: readonly Mount[]
  /** Its aliases, by the name of the network. */
  readonly aliases: ReadonlyMap<string, readonly string[]>
}

export function toRunningService(spec: ServiceSpec, { networks }: RunningStack): RunningService {
  const container = containerOf(spec)
  const attachments = spec.TaskTemplate?.Networks ?? []
  return {
    name: spec.Name ?? '',
    labels: spec.Labels ?? {},
    container,
    mounts: container.Mounts ?? [],
    aliases: new Map(attachments.map(({ Target, Aliases }) => [findNetworkName(networks, Target), Aliases ?? []])),
  }
}

/** A running spec refers to a network by its id. Returns the target itself if no network has that id. */
export const findNetworkName = (networks: RunningStack['networks'], target = ''): string =>
  networks.find(({ Id }) => Id === target)?.Name ?? target

/** Returns the names of the secrets that the services use, each also without the suffix of its version. */
export function listUsedSecrets(services: Iterable<RunningService>): ReadonlySet<string> {
  const references = [...services].flatMap(({ container }) => container.Secrets ?? [])
  const names = references.flatMap(({ SecretName }) => SecretName ?? [])
  return new Set(names.flatMap((name) => [name, name.replace(/_v\d+$/, '')]))
}
