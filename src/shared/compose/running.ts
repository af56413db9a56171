/** The objects of a stack in the cluster. */
import type { StackSpecs } from '../api-types/releases.ts'
import type { VariableUsage } from '../api-types/stack-variables.ts'
import { FEATURE_LEVEL } from '../base/feature-level.ts'
import { listed } from './merge.ts'
import { parseLabels, parseList, parseText, tree, type Tree } from './values.ts'

/** The objects have the format of the Engine API. */
export interface RunningStack {
  /** The `Spec` of each service of the stack. */
  readonly specs: readonly object[]
  /** The specs of the stack's earlier releases. */
  readonly earlierSpecs: readonly object[]
  /** The names of the stack's volumes. */
  readonly volumes: readonly string[]
  /** See `StackSpecs`. */
  readonly filledVolumes?: readonly string[] | undefined
  readonly featureLevel: number
  /** See `StackSpecs.WholeContexts`. */
  readonly wholeContexts?: readonly string[] | undefined
  /** All networks that the user sees. */
  readonly networks: readonly { readonly Id: string; readonly Name: string; readonly Driver: string }[]
  readonly variableUsage?: VariableUsage | undefined
}

export const toRunningStack = ({
  Specs,
  EarlierSpecs,
  Volumes,
  FilledVolumes,
  FeatureLevel = 0,
  Networks,
  WholeContexts,
  VariableUsage,
}: StackSpecs): RunningStack => ({
  specs: Specs,
  earlierSpecs: EarlierSpecs,
  volumes: Volumes,
  filledVolumes: FilledVolumes,
  featureLevel: FeatureLevel,
  networks: Networks,
  wholeContexts: WholeContexts,
  variableUsage: VariableUsage,
})

export const NOTHING_RUNS: RunningStack = {
  specs: [],
  earlierSpecs: [],
  volumes: [],
  networks: [],
  featureLevel: FEATURE_LEVEL,
}

export interface RunningService {
  readonly name: string
  readonly labels: Readonly<Record<string, string>>
  /** Its `ContainerSpec`. */
  readonly container: Tree
  readonly mounts: readonly Tree[]
  /** Its aliases, by the name of the network. */
  readonly aliases: ReadonlyMap<string, readonly string[]>
}

export function toRunningService(spec: object, { networks }: RunningStack): RunningService {
  const { Name, Labels, TaskTemplate } = tree(spec)
  const { ContainerSpec, Networks } = tree(TaskTemplate)
  const attachments = listed(Networks).map(tree)
  const networkOf = ({ Target }: Tree): string =>
    networks.find(({ Id }) => Id === Target)?.Name ?? parseText(Target) ?? ''
  return {
    name: String(Name),
    labels: parseLabels(Labels),
    container: tree(ContainerSpec),
    mounts: listed(tree(ContainerSpec)['Mounts']).map(tree),
    aliases: new Map(attachments.map((each) => [networkOf(each), parseList(each['Aliases']) ?? []])),
  }
}

/** Returns the names of the secrets that the services use, each also without the suffix of its version. */
export function listUsedSecrets(services: Iterable<RunningService>): ReadonlySet<string> {
  const references = [...services].flatMap(({ container }) => listed(container['Secrets']))
  const names = references.map((reference) => String(tree(reference)['SecretName']))
  return new Set(names.flatMap((name) => [name, name.replace(/_v\d+$/, '')]))
}
