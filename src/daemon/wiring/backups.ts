/** Connects src/data/backup to the daemon. Its code is loaded when the node first takes part in a backup. */
import { join } from 'node:path'
import type { BackupOverview } from '../../../proto/gen/backup.ts'
import { backupRoutes } from '../../api/routes/backups/backups.ts'
import { stackExportRoutes } from '../../api/routes/stacks/stack-export.ts'
import type { BackupCall, BackupComponents, Backups, BackupStream } from '../../data/backup/index.ts'
import { Workspace } from '../../data/backup/workspace.ts'
import { HistoryArchive, type ManagerHistoryStore } from '../../monitoring/history/index.ts'
import type { Timer } from '../../shared/base/clock.ts'
import { Lazy } from '../../shared/base/lazy.ts'
import { ignoreFailedRequest, unavailable } from '../../shared/base/errors.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'
import type { VolumeOperator } from '../../worker/volumes/contract.ts'
import type { Basics, NodePart } from '../node-part.ts'
import type { SwarmNode } from '../node/swarm.ts'

interface BackupNeeds extends Pick<
  BackupComponents,
  'control' | 'peers' | 'engine' | 'images' | 'snapshots' | 'snapshot' | 'makeRoom'
> {
  readonly swarm: SwarmNode
  readonly historyStore: ManagerHistoryStore
  readonly collection: BackupComponents['cleanup']
  readonly volumes: BackupComponents['volumes'] & { readonly cluster: BackupComponents['disk'] }
}

/** Every manager checks at this interval whether it has become the coordinator. */
const IDLE_PERIOD_MS = 60_000
/** The coordinator notices new volumes and labels within this time. */
const ACTIVE_PERIOD_MS = 10_000

/** `backup ls` must also respond while the coordinator does not. */
const JOBS_TIMEOUT_MS = 2_000

const CALLS = [
  'backup.save',
  'backup.save-image',
  'backup.restore-image',
  'backup.restore',
  'backup.command',
  'backup.test',
  'backup.test-plan',
  'backup.jobs',
  'backup.list-snapshots',
] as const
const STREAMS = ['backup.repository', 'backup.restore-stream', 'backup.export-volumes', 'backup.export-image'] as const

export function createBackupPart(basics: Basics, needs: BackupNeeds): NodePart {
  const { clock, configuration, faults } = basics
  const { control, peers, swarm, volumes } = needs
  const logger = basics.logger.child({ part: 'backups' })
  const workspace = new Workspace(join(configuration.dataRoot, 'backup'))
  const nodeId = (): string => swarm.identity()?.nodeId ?? ''
  const snapshotState = (key: string, signal: AbortSignal) => swarm.manager.snapshot(key, signal)
  const readRepositories: BackupComponents['readRepositories'] = async (key, file) =>
    (await import('../../manager/backup/state/index.ts')).readRepositories(key, file)
  const ofState = { snapshotState, readRepositories, history: new HistoryArchive(needs.historyStore) }
  const own = { clock, logger, workspace, nodeId, ...ofState, disk: volumes.cluster, wake: () => loop.kick() }
  const backups = new Lazy<Backups>(() =>
    import('../../data/backup/index.ts').then(({ createBackups }) =>
      createBackups({ ...needs, ...own, cleanup: needs.collection }),
    ),
  )
  const { load } = backups
  const coordinatorOf = ({ settings }: BackupOverview): string =>
    settings?.target?.nodeId || (swarm.status().managerState?.leaderNodeId ?? '')
  const peek = async (signal: AbortSignal) =>
    swarm.status().manager ? control.peekBackups({}, signal).catch(ignoreFailedRequest) : undefined
  let timer: Timer | undefined
  const loop = new ReconcileLoop(
    { clock, logger, faults },
    { part: 'scheduling of backups', failed: 'cannot start the backups that are due', periodMs: IDLE_PERIOD_MS, round },
  )
  async function round(signal: AbortSignal): Promise<void> {
    timer?.clear()
    const overview = await peek(signal)
    if (!overview?.settings?.enabled || overview.readOnly || coordinatorOf(overview) !== nodeId())
      return (await backups.ifLoaded())?.coordinator.resign()
    const untilDueMs = (await load()).coordinator.advance(overview)
    timer = clock.after(Math.min(untilDueMs, ACTIVE_PERIOD_MS), () => loop.kick())
  }
  // A job must let its containers continue before the daemon exits.
  const stopping = new AbortController()
  // eslint-disable-next-line @typescript-eslint/no-unnecessary-type-parameters -- `Name` ties a handler to its request
  const serveCall = <Name extends BackupCall>(name: Name): void =>
    peers.onCall(name, async (request, { caller, signal }) =>
      (await load()).calls[name](request, { caller, signal: AbortSignal.any([signal, stopping.signal]) }),
    )
  // eslint-disable-next-line @typescript-eslint/no-unnecessary-type-parameters -- as above
  const serveStream = <Name extends BackupStream>(name: Name): void =>
    peers.onStream(name, async (request, context) =>
      (await load()).streams[name](request, { ...context, signal: AbortSignal.any([context.signal, stopping.signal]) }),
    )
  CALLS.forEach(serveCall)
  STREAMS.forEach(serveStream)
  const filler = {
    prepare: async (job) => (await load()).fillVolume(job),
    finish: async () => undefined,
  } satisfies VolumeOperator
  return {
    start() {
      workspace.clean()
      swarm.onManagerState(() => loop.kick())
      loop.kick()
    },
    async stop() {
      stopping.abort(unavailable('daemon-stopping', 'essaimd is stopping'))
      await loop.stop()
      timer?.clear()
      await (await backups.ifLoaded())?.coordinator.resign()
    },
    routes: [
      ...stackExportRoutes(needs),
      ...backupRoutes({
        control,
        coordinatorOf,
        listJobs: (coordinator, signal) =>
          peers.call(coordinator, 'backup.jobs', {}, { signal, timeoutMs: JOBS_TIMEOUT_MS }),
        commands: async () => (await load()).commands,
        nowMs: () => clock.wallMs(),
      }),
    ],
    volumeExtension: {
      operator: ({ operation }) => (['restore', 'copy'].includes(operation?.kind?.$case ?? '') ? filler : undefined),
    },
  }
}
