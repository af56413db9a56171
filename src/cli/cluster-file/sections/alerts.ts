/** The section `alerts`: the targets of `alert add`, by their names. */
import type { AlertPlan, AlertTarget } from '../../../shared/api-types/status.ts'
import type { Cli } from '../../command.ts'
import type { EntryOf, SectionOf } from '../schema.ts'
import { createRenaming, describeCredential, inPlace, listDifferences, listPruned, refuse } from '../section.ts'
import { withoutEmpty, type FileSection, type SettingStep } from '../section.ts'

type AlertEntry = EntryOf<'alerts'>

const FIELDS = createRenaming({ type: 'Format', url: 'URL', to: 'To', from: 'From', ca_cert: 'CA' })

const toEntry = (target: AlertTarget & Partial<AlertPlan>): AlertEntry =>
  withoutEmpty({ ...FIELDS.toKeys(target), url: describeCredential(true, target.ChangesURL) })

async function read(cli: Cli): Promise<SectionOf<'alerts'>> {
  const targets = await cli.client().call('GET /alerts')
  return Object.fromEntries(targets.map((target) => [target.Name, toEntry(target)]))
}

async function planTarget(
  cli: Cli,
  Name: string,
  wanted: AlertEntry,
  present: AlertEntry | undefined,
): Promise<readonly SettingStep[]> {
  if (present === undefined && wanted.url === undefined) throw refuse(`alerts.${Name} is new, so it needs a url`)
  const client = cli.client()
  const request = { params: { name: Name }, body: FIELDS.toFields(wanted) }
  const next = toEntry(await inPlace(`alerts.${Name}`, client.call('POST /alerts/{name}/plan', request)))
  const Fields = listDifferences(present, next)
  if (Fields.length === 0) return []
  const run = (): Promise<unknown> =>
    present
      ? client.call('POST /alerts/{name}/update', request)
      : client.call('POST /alerts/create', { body: { ...request.body, Name } })
  return [{ change: { Action: present ? 'update' : 'create', Kind: 'alert', Name, Fields }, run }]
}

export const alerts: FileSection<'alerts'> = {
  read,
  async plan(wanted, context) {
    const { cli } = context
    const present = await read(cli)
    const stored = new Map(Object.entries(present))
    const steps: SettingStep[] = []
    for (const [name, entry] of Object.entries(wanted))
      steps.push(...(await planTarget(cli, name, entry, stored.get(name))))
    const removals = listPruned(present, wanted, 'alerts', context).map((Name): SettingStep => ({
      change: { Action: 'remove', Kind: 'alert', Name },
      run: () => cli.client().call('DELETE /alerts/{name}', { params: { name: Name } }),
    }))
    return [...steps, ...removals]
  },
}
