/** Loads the stack's state in the cluster. For the editor, it stands in for the project's directory and the shell. */
import type { Release, ReleaseContent } from '../../../../src/shared/api-types/releases.ts'
import type { RunningValues, StackVariablesBody } from '../../../../src/shared/api-types/stack-variables.ts'
import { NOTHING_RUNS, toRunningStack, type RunningStack } from '../../../../src/shared/compose/running.ts'
import { toDelegation, type Delegation } from '../../../../src/shared/compose/stored-values.ts'
import { api } from '../../api.ts'

export interface Basis {
  readonly running: RunningStack
  readonly variables: StackVariablesBody['Variables']
  readonly values?: RunningValues | undefined
  readonly delegation?: Delegation | undefined
  /** The newest release that has come from a file and has taken effect. Without one, the newest attempt. */
  readonly release: (ReleaseContent & Pick<Release, 'Number' | 'Selected'>) | undefined
  /** All kept releases, the newest first. */
  readonly releases: readonly Release[]
}

export const NEW_STACK: Basis = { running: NOTHING_RUNS, variables: {}, release: undefined, releases: [] }

export const hasTakenEffect = ({ State, RunningServices }: Release): boolean =>
  State === 'complete' || RunningServices !== undefined

async function loadContent({ Stack: name, Number: number, Selected }: Release): Promise<NonNullable<Basis['release']>> {
  const content = await api.call('GET /stacks/{name}/releases/{number}/content', { params: { name, number } })
  return { ...content, Number: number, Selected }
}

export async function loadBasis(stack: string): Promise<Basis> {
  const params = { name: stack }
  const [specs, { Variables, Delegated }, releases] = await Promise.all([
    api.call('GET /stacks/{name}', { params }),
    api.call('GET /stacks/{name}/variables', { params }),
    api.call('GET /stacks/{name}/releases', { params }),
  ])
  const ofFiles = releases.filter(({ Origin }) => Origin !== 'services')
  const last = ofFiles.find(hasTakenEffect) ?? ofFiles[0]
  const release = last && (await loadContent(last))
  // Only the running release has the values, even if it has just changed a service by hand.
  const newest = releases.find(hasTakenEffect)
  const running = newest === last ? release : newest && (await loadContent(newest))
  return {
    running: toRunningStack(specs),
    variables: Variables,
    values: running?.RunningValues,
    delegation: Delegated === true ? toDelegation(specs.Specs) : undefined,
    release,
    releases,
  }
}
