/**
 * What Essaim stores outside the schemas of protobuf and SQL. `npm run generate` writes the schema of each record into
 * proto/records.txt. See docs/design/records.md.
 */

/** By the record's permanent name: the file in src, and the type or constant that defines the format. */
export const RECORDS: Readonly<Record<string, string>> = {
  // Files in the data root.
  'access-log': 'shared/api-types/routes/http.ts AccessLogEntry',
  alerts: 'monitoring/alerts/ledger.ts Ledger',
  'block-index': 'runtime/volume/block-store.ts IndexFile',
  'build-cache': 'engine/build/cache-directories.ts CacheFacts',
  'build-transfer': 'engine/build/buildkit/file-sync.ts SavedTransfer',
  clock: 'daemon/checked-clock.ts ClockRecord',
  container: 'engine/record.ts ContainerRecord',
  'deleted-data': 'daemon/disk/losses.ts Loss',
  event: 'monitoring/history/event-log.ts StoredEvent',
  'former-directory': 'engine/files/former-directories.ts Entry',
  image: 'runtime/image/records.ts ImageRecord',
  'image-name': 'runtime/image/records.ts NameRecord',
  layer: 'runtime/layers/layer-store.ts LayerRecord',
  manager: 'daemon/manager/configuration.ts ManagerConfiguration',
  member: 'daemon/manager/configuration.ts MemberRecord',
  network: 'overlay/contract.ts NetworkDefinition',
  plugin: 'engine/plugins/managed/records.ts PluginRecord',
  'plugin-claim': 'engine/plugins/networks/claims.ts Claim',
  'raft-keys': 'daemon/manager/raft-key-file.ts KeyFile',
  replicas: 'data/replication/holdings.ts StateFile',
  rootfs: 'runtime/layers/snapshots.ts SnapshotRecord',
  seed: 'runtime/volume/seed-record.ts SeedRecord',
  'seed-copy': 'shared/api-types/copies.ts CopyAttributes',
  'seed-manifest': 'shared/api-types/seeds.ts SeedManifest',
  spare: 'shared/base/checked-file.ts FileVersion',
  swarm: 'daemon/node/record.ts SwarmRecord',
  'tree-member': 'stacks/file-trees/format.ts TreeMember',
  volume: 'runtime/volume/directories.ts VolumeRecord',
  'volume-file': 'runtime/volume/directories.ts StoredRecord',

  // Files in the exec root. The next version reads them, because containers keep running during an upgrade.
  'cluster-network': 'overlay/contract.ts ClusterNetworkState',
  'flows-to-end': 'overlay/model/steps.ts FlowsToEnd',
  'memory-2': 'engine/memory/saved-state.ts SavedState',
  'network-parts': 'overlay/plan/guard.ts KeptParts',
  process: 'shared/base/process-identity.ts ProcessIdentity',
  sandbox: 'overlay/plan/model.ts SandboxRecord',
  'tunnel-keys': 'overlay/plan/model.ts TunnelKeys',
  'unrouted-links': 'overlay/plan/model.ts UnroutedLinks',

  // LevelDB and SQLite. The values in the agent's LevelDB are protobuf.
  'agent-key': 'worker/state/agent-store.ts KeptKind',
  audit: 'shared/api-types/routes/users.ts AuditEntry',
  history: 'monitoring/history/entries.ts Stored',
  'history-kinds': 'monitoring/history/entries.ts KINDS',
  'metric-columns': 'shared/peer/metric-columns.ts AMOUNTS',
  'metric-subject': 'monitoring/history/metrics/samples.ts Subject',

  // JSON in Raft's log, snapshots and objects, and thus in backups.
  backup: 'manager/backup/state/format.ts BackupMeta',
  'history-record': 'monitoring/history/contract.ts HistoryRecord',
  migration: 'cli/migrate/cluster/journal.ts JournalEntries',
  'raft-change': 'manager/raft/core/configuration.ts ConfigurationChange',
  'raft-snapshot': 'manager/raft/core/types.ts SnapshotMeta',
  'release-cause': 'shared/causes/releases.ts ReleaseCause',
  'release-change': 'shared/api-types/routes/releases.ts ReleaseChange',
  'release-inputs': 'shared/api-types/routes/releases.ts ReleaseInputs',
  'release-project': 'shared/api-types/routes/releases.ts ReleaseProject',
  'release-variables': 'manager/stacks/releases/model/variable-record.ts VariableRecord',

  // The values of fields that protobuf declares as strings.
  'alert-format': 'shared/api-types/allowed-values.ts AlertFormat',
  'alert-severity': 'shared/api-types/allowed-values.ts AlertSeverity',
  'commit-outcome': 'shared/api-types/routes/git.ts CommitOutcome',
  'maintenance-member': 'shared/api-types/routes/maintenance.ts MemberState',
  'maintenance-state': 'shared/api-types/routes/maintenance.ts MaintenanceState',
  'node-condition': 'shared/causes/conditions.ts ConditionKind',
  'restore-test': 'data/backup/restore-test.ts TestResult',
  'task-cause': 'shared/causes/task-codes.ts TaskCause',
  'untracked-files': 'shared/api-types/seeds.ts UNTRACKED_CHOICES',
  'user-role': 'shared/api-types/allowed-values.ts UserRole',
}

/** The files in src that parse other JSON. Everywhere else, parsed JSON must be cast to the type of a record. */
export const OTHER_JSON: readonly string[] = [
  // Requests and replies.
  'api/**',
  'cli/{client,client-errors,container/copy,machines/*}.ts',
  'daemon/{events/history-part,users/passkeys}.ts',
  'data/replication/group-sender.ts',
  'manager/{ca/tickets,rpc/*,stacks/releases/planning/variables/plan}.ts',
  'shared/{api-types/*,base/limited-json,peer/frames}.ts',
  'stacks/git/follower.ts',

  // Messages of helper processes.
  'runtime/copy-jobs/messages.ts',
  'stacks/git/reader.ts',

  // Formats of Docker, OCI, other programs and users.
  'cli/{config-file,context/*,migrate/docker/*,parse/*,registry-auth}.ts',
  'daemon/{config/*,serve-api/info}.ts',
  'data/backup/{restic,target/index}.ts',
  'engine/{io/exec,plugins/shape}.ts',
  'manager/{acme/authority,ca/external}.ts',
  'runtime/{container/conmon,registry/*,spec/seccomp}.ts',
  'runtime/image/{content-store,load,manifest,platform,signatures,sigstore/*}.ts',
  'shared/{compose/export,dockerfile/words}.ts',
  'stacks/images/possession.ts',

  // These parse records for their callers.
  'monitoring/history/database.ts',
  'shared/base/checked-file.ts',
]

/**
 * Intended differences from the schemas of released versions, as the check prints them. A comment says why the old data
 * is still read correctly.
 */
export const ACCEPTED_CHANGES: readonly string[] = [
  // This version has another file, and learns the baselines again.
  'memory is gone',
  // An unknown reason of a kill counts as none.
  'container.progress.eviction.reason can no longer be "displaced"',
  'release-cause(code=cannot-start).task.cause(code=evicted).reason can no longer be "displaced"',
  'release-cause(code=job-failed).task.cause(code=evicted).reason can no longer be "displaced"',
  'release-cause(code=task-failed).task.cause(code=evicted).reason can no longer be "displaced"',
  'task-cause(code=evicted).reason can no longer be "displaced"',
  // An env file other than `.env` no longer gets new names, so none needs to be reserved.
  'release-variables.Settings.Sources.Usage.Reserved is gone',
  'release-variables.Sources.Usage.Reserved is gone',
  'release-variables.earlier[].Sources.Usage.Reserved is gone',
  // A copy finds renamed directories by the versions of their files.
  'block-index.index.directories is gone',
]
