/** The objects of a stack in the cluster. A file keeps the meaning with which its services run. */
import type { StackSpecs } from '../api-types/releases.ts'
import type { VariableUsage } from '../api-types/stack-variables.ts'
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
  Networks,
  WholeContexts,
  VariableUsage,
}: StackSpecs): RunningStack => ({
  specs: Specs,
  earlierSpecs: EarlierSpecs,
  volumes: Volumes,
  networks: Networks,
  wholeContexts: WholeContexts,
  variableUsage: VariableUsage,
})

export const NOTHING_RUNS: RunningStack = { specs: [], earlierSpecs: [], volumes: [], networks: [] }

export interface RunningService {
  readonly name: string
  readonly isJob: boolean
  readonly labels: Readonly<Record<string, string>>
  /** Its `ContainerSpec`. */
  readonly container: Tree
  readonly mounts: readonly Tree[]
  readonly constraints: readonly string[]
  /** The names of its networks. */
  readonly networks: readonly string[]
  /** Its aliases, by the name of the network. */
  readonly aliases: ReadonlyMap<string, readonly string[]>
}

export function toRunningService(spec: object, { networks }: RunningStack): RunningService {
  const { Name, Labels, Mode, TaskTemplate } = tree(spec)
  const { ContainerSpec, Networks, Placement } = tree(TaskTemplate)
  const attachments = listed(Networks).map(tree)
  const networkOf = ({ Target }: Tree): string =>
    networks.find(({ Id }) => Id === Target)?.Name ?? parseText(Target) ?? ''
  return {
    name: String(Name),
    isJob: Object.keys(tree(Mode)).some((mode) => mode.endsWith('Job')),
    labels: parseLabels(Labels),
    container: tree(ContainerSpec),
    mounts: listed(tree(ContainerSpec)['Mounts']).map(tree),
    constraints: parseList(tree(Placement)['Constraints']) ?? [],
    networks: attachments.map(networkOf),
    aliases: new Map(attachments.map((each) => [networkOf(each), parseList(each['Aliases']) ?? []])),
  }
}
