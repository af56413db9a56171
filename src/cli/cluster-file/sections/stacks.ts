/** The section `stacks`: what an admin sets for a stack. Its services are in its Compose file. */
import { STACK_ACCOUNT } from '../../../shared/api-types/users.ts'
import type { Cli } from '../../command.ts'
import type { EntryOf, SectionOf } from '../schema.ts'
import {
  listDifferences,
  withoutEmpty,
  type ClusterPlanContext,
  type FileSection,
  type SettingStep,
} from '../section.ts'
import { planGit, toGitEntry } from './git.ts'
import { hasServices, planGrants, toPermissions } from './grants.ts'

type StackEntry = EntryOf<'stacks'>

async function read(cli: Cli): Promise<SectionOf<'stacks'>> {
  const [settings, accounts] = await Promise.all([
    cli.client().call('GET /stack-settings'),
    cli.client().call('GET /users', { query: { stacks: true } }),
  ])
  const settingsByName = new Map(settings.map((each) => [each.Name, each]))
  const specs = new Map(accounts.map(({ Spec }) => [Spec.Name.slice(STACK_ACCOUNT.length), Spec]))
  const entries = [...new Set([...settingsByName.keys(), ...specs.keys()])].sort().map((name) => {
    const { Contained, Git } = settingsByName.get(name) ?? {}
    const entry = { contained: Contained, ...toPermissions(specs.get(name) ?? {}), git: Git && toGitEntry(Git) }
    return [name, withoutEmpty(entry)] as const
  })
  return withoutEmpty(Object.fromEntries(entries)) as SectionOf<'stacks'>
}

/** `--prune` leaves this setting alone, because neither value is a default for all stacks. */
async function planContainment(
  stack: string,
  { contained }: StackEntry,
  present: StackEntry,
  context: ClusterPlanContext,
): Promise<readonly SettingStep[]> {
  if (contained === undefined || contained === present.contained) return []
  const Fields = listDifferences(present.contained, contained, 'contained')
  const replaces = contained !== (present.contained ?? false) && (await hasServices(stack, context))
  const request = { params: { name: stack }, body: { Contained: contained } }
  return [
    {
      change: { Action: 'update', Kind: 'stack', Name: stack, Fields },
      consequences: replaces ? ['its tasks are replaced, including databases'] : [],
      run: () => context.cli.client().call('POST /stacks/{name}/containment', request),
    },
  ]
}

export const stacks: FileSection<'stacks'> = {
  read,
  async plan(section, context) {
    const present = new Map(Object.entries(await read(context.cli)))
    const wanted = new Map(Object.entries(section))
    const steps: SettingStep[] = []
    for (const name of new Set([...wanted.keys(), ...present.keys()])) {
      const old = present.get(name) ?? {}
      const entry = wanted.get(name) ?? {}
      const admin = entry.git?.admin ?? (entry.git?.url === old.git?.url && old.git?.admin === true)
      // The repository comes last: its first release needs the grants, and would hold up the other steps.
      steps.push(
        ...(await planGrants(name, { ...entry, git: entry.git && { ...entry.git, admin } }, context)),
        ...(await planContainment(name, entry, old, context)),
        ...(await planGit(name, entry.git, old.git, context)),
      )
    }
    return steps
  },
}
