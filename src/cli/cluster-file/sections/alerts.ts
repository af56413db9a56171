/** The section `alerts`: the targets of `alert add`, by their names. */
import type { AlertPlan, AlertTarget } from '../../../shared/api-types/status.ts'
import type { Cli } from '../../command.ts'
import type { EntryOf, SectionOf } from '../schema.ts'
import { createRenaming, describeCredential, inPlace, listDifferences, listPruned, refuse } from '../section.ts'
import { withoutEmpty, type FileSection, type SettingStep } from '../section.ts'

type AlertEntry = EntryOf<'alerts'>

const FIELDS = createRenaming({
  type: 'Format',
  url: 'URL',
  to: 'To',
  from: 'From',
  ca_cert: 'CA',
  stacks: 'Stacks',
  severity: 'Severity',
  releases: 'Releases',
})

interface PlannedTarget {
  readonly plan: AlertPlan
  /** Equal for entries with the same address and subscription. Undefined if the file lacks the URL. */
  readonly identity: string | undefined
  /** Undefined if the cluster has the target as the file wants it. */
  readonly step: SettingStep | undefined
}

/** Leaves out the defaults. */
function toEntry(target: AlertTarget & Partial<AlertPlan>): AlertEntry {
  const { severity, releases, ...others } = FIELDS.toKeys(target)
  return withoutEmpty({
    ...others,
    url: describeCredential(true, target.ChangesURL),
    ...(severity !== 'warning' && { severity }),
    ...(releases && { releases }),
  })
}

async function read(cli: Cli): Promise<SectionOf<'alerts'>> {
  const targets = await cli.client().call('GET /alerts')
  return Object.fromEntries(targets.map((target) => [target.Name, toEntry(target)]))
}

async function planTarget(
  cli: Cli,
  Name: string,
  wanted: AlertEntry,
  present: AlertEntry | undefined,
): Promise<PlannedTarget> {
  if (present === undefined && wanted.url === undefined) throw refuse(`alerts.${Name} is new, so it needs a url`)
  const client = cli.client()
  const request = { params: { name: Name }, body: FIELDS.toFields(wanted) }
  const plan = await inPlace(`alerts.${Name}`, client.call('POST /alerts/{name}/plan', request))
  const { Format, To, Stacks, Severity, Releases } = plan
  const recipients = To.map((address) => address.toLowerCase()).sort()
  const identity = wanted.url && JSON.stringify([wanted.url, Format, recipients, Stacks, Severity, Releases])
  const Fields = listDifferences(present, toEntry(plan))
  if (Fields.length === 0) return { plan, identity, step: undefined }
  const run = (): Promise<unknown> =>
    present
      ? client.call('POST /alerts/{name}/update', request)
      : client.call('POST /alerts/create', { body: { ...request.body, Name } })
  const change = { Action: present ? 'update' : 'create', Kind: 'alert', Name, Fields } as const
  return { plan, identity, step: { change, run } }
}

const isNew = ({ step }: PlannedTarget): boolean => step?.change.Action === 'create'

/** The cluster would refuse such a target only after other changes have been made. */
function refuseDuplicates(targets: readonly PlannedTarget[], pruned: readonly string[]): void {
  const leaving = [...pruned, ...targets.filter(({ step }) => step).map(({ plan }) => plan.Name)]
  for (const { plan, identity } of targets.filter(isNew)) {
    const inFile = targets.find((other) => other.plan !== plan && other.identity === identity)
    const twin = inFile?.plan.Name ?? plan.Duplicates.find((name) => !leaving.includes(name))
    if (twin !== undefined)
      throw refuse(`alerts.${plan.Name} would send the same messages to the same address as ${twin}; keep one of them`)
  }
}

export const alerts: FileSection<'alerts'> = {
  read,
  async plan(wanted, context) {
    const { cli } = context
    const present = await read(cli)
    const stored = new Map(Object.entries(present))
    const targets: PlannedTarget[] = []
    for (const [name, entry] of Object.entries(wanted))
      targets.push(await planTarget(cli, name, entry, stored.get(name)))
    const pruned = listPruned(present, wanted, 'alerts', context)
    refuseDuplicates(targets, pruned)
    const removals = pruned.map((Name): SettingStep => ({
      change: { Action: 'remove', Kind: 'alert', Name },
      run: () => cli.client().call('DELETE /alerts/{name}', { params: { name: Name } }),
    }))
    // New targets come last, because they may take the place of others.
    const toSteps = (some: readonly PlannedTarget[]): readonly SettingStep[] => some.flatMap(({ step }) => step ?? [])
    return [...toSteps(targets.filter((each) => !isNew(each))), ...removals, ...toSteps(targets.filter(isNew))]
  },
}
