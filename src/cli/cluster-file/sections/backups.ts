/** The section `backups`: the settings of `backup enable`. */
import type { BackupEnableRequest, BackupPlan, BackupSettingsJson } from '../../../shared/api-types/backups.ts'
import type { Cli } from '../../command.ts'
import { maybeSaveRecoveryKey } from '../../recovery-key.ts'
import type { SectionOf } from '../schema.ts'
import { createRenaming, describeCredential, inPlace, listDifferences, toDisablingStep } from '../section.ts'
import { withoutEmpty, type FileSection } from '../section.ts'

type BackupsSection = SectionOf<'backups'>

const TARGET = createRenaming({ to: 'URL', region: 'Region', ca_cert: 'CA' })
const CREDENTIALS = createRenaming({ user: 'User', password: 'Password', ssh_key: 'SSHKey' })
const POLICY = createRenaming({ keep: 'Keep', tests: 'Tests' })
const POLICY_KEYS = ['enabled', 'schedule', 'keep', 'tests']

function toSection(settings: BackupSettingsJson & Partial<BackupPlan>): BackupsSection {
  const { Credentials, ChangedCredentials = [] } = settings
  const stored = Credentials.map((name) => [name, describeCredential(true, ChangedCredentials.includes(name))] as const)
  return {
    enabled: true,
    ...TARGET.toKeys(settings),
    // Neither can become empty again.
    ...withoutEmpty({ host_key: settings.HostKey, schedule: settings.Schedule }),
    ...CREDENTIALS.toKeys(Object.fromEntries(stored)),
    ...POLICY.toKeys(settings),
  }
}

async function read(cli: Cli): Promise<BackupsSection> {
  const { Enabled, Settings } = await cli.client().call('GET /backups')
  return Enabled && Settings ? toSection(Settings) : { enabled: false }
}

async function enable(cli: Cli, body: BackupEnableRequest): Promise<void> {
  const { RecoveryKey } = await cli.client().call('POST /backups/enable', { body })
  if (RecoveryKey !== undefined) {
    // The output of a script is often kept in a log.
    const place = cli.stdout.isTTY ? `This is it:\n\n    ${RecoveryKey}\n` : '"essaim backup key" shows it.'
    cli.stdout.write(`Store the recovery key outside the cluster. Without it, nobody can restore one. ${place}\n`)
  }
  if (body.URL !== undefined) await maybeSaveRecoveryKey(cli, body.URL)
}

export const backups: FileSection<'backups'> = {
  read,
  async plan(wanted, { cli }) {
    const client = cli.client()
    const present = await read(cli)
    if (wanted.enabled === false) {
      const disable = (): Promise<unknown> => client.call('POST /backups/disable')
      return present.enabled ? [toDisablingStep('backups', 'no further backups are made', disable)] : []
    }
    const policy = { ...POLICY.toFields(wanted), ...withoutEmpty({ Schedule: wanted.schedule }) }
    const target = { ...TARGET.toFields(wanted), ...CREDENTIALS.toFields(wanted) }
    const body = { ...target, ...withoutEmpty({ HostKey: wanted.host_key }), ...policy }
    const next = toSection(await inPlace('backups', client.call('POST /backups/plan', { body })))
    const Fields = listDifferences(present, next)
    if (Fields.length === 0) return []
    // A directory that is named again would move to the manager that gets this request.
    const changesTarget = Fields.some(({ Field }) => !POLICY_KEYS.includes(Field))
    const consequences = [
      ...(present.enabled && present.to !== next.to ? ['the backups at the earlier target are no longer listed'] : []),
      ...(present.enabled && present.keep !== next.keep ? ['backups beyond the new retention are deleted'] : []),
    ]
    const change = { Action: 'update', Kind: 'backups', Name: 'settings', Fields } as const
    return [{ change, consequences, run: () => enable(cli, changesTarget ? body : policy) }]
  },
}
