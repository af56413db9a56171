/** The keys `grants` and `limits` of a stack, as in `stack grant`. */
import { STACK_ACCOUNT, type UserJson, type UserSpecJson } from '../../../shared/api-types/users.ts'
import { formatExactSize, sizeBytes } from '../../../shared/base/units.ts'
import { describeExcess, listExcess, untilStopped } from '../../user/revocation.ts'
import type { EntryOf } from '../schema.ts'
import { createRenaming, inPlace, listDifferences, mergeEntries, refuse, withoutEmpty } from '../section.ts'
import type { ClusterPlanContext, SettingStep } from '../section.ts'

type Permissions = Pick<EntryOf<'stacks'>, 'grants' | 'limits'>

const GRANTS = createRenaming({
  domains: 'Domains',
  ports: 'Ports',
  networks: 'Networks',
  secrets: 'Secrets',
  configs: 'Configs',
  volumes: 'Volumes',
  middlewares: 'Middlewares',
  host_folders: 'HostFolders',
  registries: 'Registries',
  images: 'Images',
  reach: 'Reach',
})

export function toPermissions({ Grants = {}, Limits = {} }: UserSpecJson): Permissions {
  const { MemoryBytes, NanoCPUs, Tasks, ImageBytes, WorkersOnly } = Limits
  const sorted = Object.entries(GRANTS.toKeys(Grants)).map(([key, values]) => [key, values?.toSorted()] as const)
  const limits = {
    memory: MemoryBytes ? formatExactSize(MemoryBytes) : undefined,
    cpu: NanoCPUs ? NanoCPUs / 1e9 : undefined,
    tasks: Tasks || undefined,
    images: ImageBytes ? formatExactSize(ImageBytes) : undefined,
    workers_only: WorkersOnly || undefined,
  }
  return withoutEmpty({ grants: withoutEmpty(Object.fromEntries(sorted)), limits: withoutEmpty(limits) })
}

function toSpec(stack: string, { grants = {}, limits = {} }: Permissions): UserSpecJson {
  const { memory = '0', cpu = 0, tasks = 0, images = '0', workers_only = false } = limits
  return {
    Name: STACK_ACCOUNT + stack,
    Role: 'deployer',
    Grants: { Stacks: [stack], ...GRANTS.toFields(grants) },
    Limits: {
      MemoryBytes: sizeBytes(memory),
      NanoCPUs: Math.round(cpu * 1e9),
      Tasks: tasks,
      ImageBytes: sizeBytes(images),
      WorkersOnly: workers_only,
    },
  }
}

/** Returns whether the file gives the stack a deployer, or a repository without an admin's permissions. */
function isDelegatedByFile(stack: string, wanted: EntryOf<'stacks'>, { file }: ClusterPlanContext): boolean {
  const users = Object.values(file.users ?? {})
  return wanted.git?.admin === false || users.some(({ role, stacks }) => role === 'deployer' && stacks?.includes(stack))
}

/** @throws invalid-argument `cluster-file` if the file delegates a stack that exceeds its grants */
export async function planGrants(
  stack: string,
  wanted: EntryOf<'stacks'>,
  context: ClusterPlanContext,
): Promise<readonly SettingStep[]> {
  const { cli } = context
  const place = `stacks.${stack}`
  const params = { id: STACK_ACCOUNT + stack }
  const account: UserJson = await inPlace(place, cli.client().call('GET /users/{id}', { params }))
  const present = toPermissions(account.Spec)
  const body = toSpec(stack, {
    grants: mergeEntries(present.grants ?? {}, wanted.grants ?? {}, `${place}.grants`, context),
    limits: mergeEntries(present.limits ?? {}, wanted.limits ?? {}, `${place}.limits`, context),
  })
  const next = toPermissions(body)
  const Fields = listDifferences(present, next)
  const isDelegated = account.Delegated === true
  const becomesDelegated = !isDelegated && isDelegatedByFile(stack, wanted, context)
  if (Fields.length === 0 && !becomesDelegated) return []

  const excess = await inPlace(place, listExcess(cli, { params, body }))
  // The delegation would add the missing grants, and the next run would revoke them.
  if (becomesDelegated && excess[0] !== undefined)
    throw refuse(`${place}: the file delegates it, so ${excess[0].Service} must fit its grants: ${excess[0].Reason}`)
  if (Fields.length === 0) return []

  const keptGrants = new Map(Object.entries(next.grants ?? {}))
  const losesGrant = Object.entries(present.grants ?? {}).some(([key, values = []]) =>
    values.some((value) => !keptGrants.get(key)?.includes(value)),
  )
  const stop = isDelegated && losesGrant && excess.length > 0
  const changes = (field: string): boolean => Fields.some(({ Field }) => Field === field)
  const isRunning = await hasServices(stack, context)
  const consequences = [
    ...(stop ? excess.map((each) => `${describeExcess(each)} (${each.Reason})`) : []),
    ...(isRunning && changes('grants.reach') ? ['the tasks that this affects are replaced, including databases'] : []),
    ...(isRunning && changes('limits.workers_only') && next.limits?.workers_only === true
      ? ['its tasks are replaced, and leave the managers']
      : []),
  ]
  const run = async (): Promise<void> => {
    const query = { version: account.Version.Index, stop }
    await cli.client().call('POST /users/{id}/update', { params, query, body })
    if (stop) await untilStopped(cli, { params, body })
  }
  return [{ change: { Action: 'update', Kind: 'stack', Name: stack, Fields }, consequences, run }]
}

export async function hasServices(stack: string, { cli }: ClusterPlanContext): Promise<boolean> {
  const { Services } = await cli.client().call('GET /stacks/{name}/containment', { params: { name: stack } })
  return Services.length > 0
}
