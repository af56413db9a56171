/** The section `swarm`: the spec of the cluster, as in `swarm update`. */
import type { SwarmSpec } from '../../../shared/api-types/cluster.ts'
import { ageNs, formatDuration } from '../../../shared/base/units.ts'
import type { Cli } from '../../command.ts'
import { unlockKeyHint } from '../../swarm-spec.ts'
import type { SectionOf } from '../schema.ts'
import { createRenaming, listDifferences, listLabelDifferences, mergeEntries, refuse } from '../section.ts'
import type { FileSection } from '../section.ts'

type SwarmSettings = SectionOf<'swarm'>

const RAFT = createRenaming({
  snapshot_interval: 'SnapshotInterval',
  log_entries_for_slow_followers: 'LogEntriesForSlowFollowers',
  heartbeat_tick: 'HeartbeatTick',
  election_tick: 'ElectionTick',
})

function toSettings(spec: SwarmSpec): SwarmSettings {
  const { Orchestration, Raft, Dispatcher, CAConfig, TaskDefaults, EncryptionConfig, Repository } = spec
  const toDuration = (ns: number | undefined): string | undefined => (ns ? formatDuration(ns) : undefined)
  return {
    labels: spec.Labels ?? {},
    autolock: EncryptionConfig?.AutoLockManagers === true,
    encrypt: EncryptionConfig?.EncryptOverlays === true,
    image_check: Orchestration?.NoImageCheck !== true,
    pressure_relief: Orchestration?.NoPressureRelief !== true,
    scheduler_strategy: Orchestration?.SchedulerStrategy,
    task_history_limit: Orchestration?.TaskHistoryRetentionLimit ?? undefined,
    dispatcher_heartbeat: toDuration(Dispatcher?.HeartbeatPeriod),
    cert_expiry: toDuration(CAConfig?.NodeCertExpiry),
    external_cas: (CAConfig?.ExternalCAs ?? []).map(({ Protocol, URL, CACert, Options }) => ({
      protocol: Protocol,
      url: URL,
      ca_cert: CACert,
      options: Options ?? {},
    })),
    ...RAFT.toKeys(Raft ?? {}),
    max_snapshots: Raft?.KeepOldSnapshots ?? undefined,
    log_driver: TaskDefaults?.LogDriver?.Name,
    log_options: TaskDefaults?.LogDriver?.Options ?? undefined,
    package_repository: Repository?.URL,
    package_key: Repository?.Key,
  }
}

function toSpec(settings: SwarmSettings): object {
  const { log_driver, log_options, package_repository, package_key } = settings
  const toNs = (duration: string | undefined): number | undefined => (duration ? ageNs(duration) : undefined)
  return {
    Labels: settings.labels,
    Orchestration: {
      TaskHistoryRetentionLimit: settings.task_history_limit,
      SchedulerStrategy: settings.scheduler_strategy,
      NoImageCheck: settings.image_check === false,
      NoPressureRelief: settings.pressure_relief === false,
    },
    Raft: { ...RAFT.toFields(settings), KeepOldSnapshots: settings.max_snapshots },
    Dispatcher: { HeartbeatPeriod: toNs(settings.dispatcher_heartbeat) },
    CAConfig: {
      NodeCertExpiry: toNs(settings.cert_expiry),
      ExternalCAs: settings.external_cas?.map(({ protocol, url, ca_cert, options }) => ({
        Protocol: protocol ?? 'cfssl',
        URL: url,
        CACert: ca_cert ?? '',
        Options: options,
      })),
    },
    EncryptionConfig: { AutoLockManagers: settings.autolock, EncryptOverlays: settings.encrypt },
    ...(log_driver !== undefined && { TaskDefaults: { LogDriver: { Name: log_driver, Options: log_options } } }),
    ...(package_repository && { Repository: { URL: package_repository, Key: package_key } }),
  }
}

const read = async (cli: Cli): Promise<SwarmSettings> => toSettings((await cli.client().call('GET /swarm')).Spec)

async function update(cli: Cli, settings: SwarmSettings, locks: boolean): Promise<void> {
  const client = cli.client()
  const { Version } = await client.call('GET /swarm')
  await client.json('POST', '/swarm/update', { query: { version: Version.Index }, body: toSpec(settings) })
  if (!locks) return
  // The output of a script is often kept in a log.
  const advice = 'Store the unlock key, which "essaim swarm unlock-key" shows.\n'
  cli.stdout.write(cli.stdout.isTTY ? await unlockKeyHint(client) : advice)
}

export const swarm: FileSection<'swarm'> = {
  read,
  async plan(wanted, context) {
    const { labels: presentLabels = {}, ...present } = await read(context.cli)
    if (wanted.package_repository === '' && present.package_repository !== undefined)
      throw refuse('swarm.package_repository can be replaced, but not removed')
    const labels = wanted.labels ? mergeEntries(presentLabels, wanted.labels, 'swarm.labels', context) : presentLabels
    // Only a round trip gives the defaults of the keys that the file lacks.
    const next = toSettings(toSpec({ ...present, ...wanted, labels }))
    const Fields = [
      ...listLabelDifferences(presentLabels, labels),
      ...listDifferences(present, { ...next, labels: {} }),
    ]
    if (Fields.length === 0) return []
    const locks = next.autolock === true && present.autolock !== true
    const consequences = [
      ...(locks ? ['a manager that restarts will need the unlock key'] : []),
      ...(present.encrypt === true && next.encrypt !== true ? ['new overlays will not be encrypted'] : []),
    ]
    const change = { Action: 'update', Kind: 'swarm', Name: 'settings', Fields } as const
    return [{ change, consequences, run: () => update(context.cli, next, locks) }]
  },
}
