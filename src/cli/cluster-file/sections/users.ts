/** The section `users`: roles and stacks. Keys and passkeys belong to the people, and are not in the file. */
import { ALL_STACKS, type UserJson, type UserRole, type UserSpecJson } from '../../../shared/api-types/users.ts'
import { formatExactSize, sizeBytes } from '../../../shared/base/units.ts'
import type { Cli } from '../../command.ts'
import { toLines } from '../../output/releases.ts'
import { printLink } from '../../user/keys.ts'
import type { EntryOf } from '../schema.ts'
import { inPlace, listDifferences, listPruned, mergeEntries, refuse, withoutEmpty } from '../section.ts'
import type { ClusterPlanContext, FileSection, SettingStep } from '../section.ts'
import { findCallingUser, refuseLockout, willBeEnabled } from './api.ts'

type UserEntry = EntryOf<'users'>

function toEntry({ Role, Grants = {}, Limits = {} }: UserSpecJson): UserEntry {
  return withoutEmpty({
    role: Role as UserRole,
    stacks: Grants.Stacks?.toSorted(),
    view: Grants.ViewedStacks?.toSorted(),
    limit_images: Limits.ImageBytes ? formatExactSize(Limits.ImageBytes) : undefined,
  })
}

const toSpec = (Name: string, { role, stacks = [], view = [], limit_images = '0' }: UserEntry): UserSpecJson => ({
  Name,
  Role: role,
  Grants: { Stacks: stacks, ViewedStacks: view },
  Limits: { ImageBytes: sizeBytes(limit_images) },
})

async function listUsers(cli: Cli): Promise<ReadonlyMap<string, UserJson>> {
  const users = await cli.client().call('GET /users')
  const sorted = users.toSorted((left, right) => left.Spec.Name.localeCompare(right.Spec.Name))
  return new Map(sorted.map((user) => [user.Spec.Name, user]))
}

/** The stacks of another role would mean something else, so they are not kept. */
function chooseEntry(
  name: string,
  wanted: UserEntry,
  present: UserEntry | undefined,
  context: ClusterPlanContext,
): UserEntry {
  if (wanted.role === undefined) throw refuse(`users.${name}.role is required`)
  if (present?.role === wanted.role) return mergeEntries(present, wanted, `users.${name}`, context)
  // As with `user add`.
  return wanted.role === 'viewer' ? { stacks: [ALL_STACKS], ...wanted } : wanted
}

async function showLogin(cli: Cli, User: string, hasApi: boolean): Promise<void> {
  // The output of a script is often kept in a log, and a link lets its reader in.
  if (cli.stdout.isTTY && hasApi) return printLink(cli, { User })
  cli.stdout.write(`To let ${User} log in, run "essaim ${hasApi ? 'user' : 'dashboard'} link ${User}".\n`)
}

async function planUser(
  Name: string,
  wanted: UserEntry,
  stored: UserJson | undefined,
  context: ClusterPlanContext,
): Promise<readonly SettingStep[]> {
  const { cli } = context
  const client = cli.client()
  const present = stored && toEntry(stored.Spec)
  const body = toSpec(Name, chooseEntry(Name, wanted, present, context))
  const Fields = listDifferences(present, toEntry(body))
  if (Fields.length === 0) return []
  const params = { id: Name }
  await inPlace(`users.${Name}`, client.call('POST /users/{id}/plan', { params, body }))
  const showHandover = ({ Handover = [] }: UserJson): boolean => cli.stderr.write(toLines(Handover))
  if (stored !== undefined) {
    const query = { version: stored.Version.Index }
    const run = (): Promise<unknown> =>
      client.call('POST /users/{id}/update', { params, query, body }).then(showHandover)
    return [{ change: { Action: 'update', Kind: 'user', Name, Fields }, run }]
  }
  const hasApi = await willBeEnabled('api', context)
  if (!hasApi && !(await willBeEnabled('dashboard', context)))
    throw refuse(`users.${Name} needs a way in; add the section api or dashboard`)
  const run = async (): Promise<void> => {
    showHandover(await client.call('POST /users/create', { body }))
    await showLogin(cli, Name, hasApi)
  }
  return [{ change: { Action: 'create', Kind: 'user', Name, Fields }, run }]
}

function toRemovalStep(cli: Cli, Name: string): SettingStep {
  return {
    change: { Action: 'remove', Kind: 'user', Name },
    consequences: ['their keys, passkeys and sessions end'],
    async run() {
      const { Removed, Warnings } = await cli.client().call('DELETE /users/{id}', { params: { id: Name } })
      cli.stderr.write(toLines([...Removed.map((each) => `Removed ${each}`), ...Warnings]))
    },
  }
}

export const users: FileSection<'users'> = {
  read: async (cli) => Object.fromEntries([...(await listUsers(cli))].map(([name, { Spec }]) => [name, toEntry(Spec)])),
  async plan(wanted, context) {
    const { cli } = context
    const present = await listUsers(cli)
    const entries = new Map(Object.entries(wanted))
    const removed = listPruned(Object.fromEntries(present), wanted, 'users', context)
    const willBeAdmin = (name: string): boolean =>
      !removed.includes(name) && (entries.get(name)?.role ?? present.get(name)?.Spec.Role) === 'admin'
    const caller = await findCallingUser(cli)
    if (caller !== undefined && !willBeAdmin(caller)) throw refuseLockout(`users.${caller}: losing the role admin`)
    const admins = [...present.keys()].filter((name) => present.get(name)?.Spec.Role === 'admin')
    if (admins.length > 0 && ![...admins, ...entries.keys()].some(willBeAdmin))
      throw refuse(`users: no admin would be left; keep one of ${admins.join(', ')}`)

    const steps: SettingStep[] = []
    // New admins come first, so that an interruption cannot leave the cluster without one.
    const ordered = [...entries].sort(([left], [right]) => Number(willBeAdmin(right)) - Number(willBeAdmin(left)))
    for (const [name, entry] of ordered) steps.push(...(await planUser(name, entry, present.get(name), context)))
    return [...steps, ...removed.map((name) => toRemovalStep(cli, name))]
  },
}
