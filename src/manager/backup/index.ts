/**
 * The managers' part of `essaim backup`: the settings, the list of backups, and all decisions about them. The work is
 * done by essaimd (src/data/backup), which asks for the overview and reports results. docs/design/backups.md has the
 * whole picture.
 *
 * The control API must pass every service spec to `checkBackupLabels`.
 */
import type {
  BackupOverview,
  RecordBackupsRequest,
  RestoreState,
  RestoreStateRequest,
  RestoreTestRequest,
  StartRestoreRequest,
  UpdateBackupsRequest,
} from '../../../proto/gen/backup.ts'
import type { GetRequest } from '../../../proto/gen/control.ts'
import { BackupTarget, type BackupSettings, type Node } from '../../../proto/gen/objects.ts'
import { readDate } from '../../shared/base/dates.ts'
import { failedPrecondition, invalidArgument, messageOf, notFound } from '../../shared/base/errors.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import type { Random } from '../../shared/base/random.ts'
import { countRestores } from './state/index.ts'
import type { ReadView, Store } from '../store/index.ts'
import { parseSchedule } from './coverage.ts'
import { planStackExport } from './export.ts'
import { computeOverview, isReadOnly, settingsOf } from './overview.ts'
import { findDumpReader, findRestoredVolume, planRecovery, startRestore } from './restores.ts'
import { applyResult } from './results.ts'
import { parseRetention, RETENTION } from '../../shared/backups/retention-rule.ts'
import { findTestedServices } from './tests.ts'

export { dropCopies, findSharedWrites, followCopies, listUncopied, planCopies, startCopies } from './copies.ts'
export { hasImageBackup } from './images.ts'
export { computeOverview, isReadOnly, summarizeBackups, toBackupFacts } from './overview.ts'
export { checkBackupLabels } from './policy.ts'

interface HandlerComponents {
  readonly store: Store
  readonly random: Random
  findNode(view: ReadView, reference: string): Node
}

export function backupHandlers({ store, random, findNode }: HandlerComponents) {
  const overview = (): BackupOverview => store.view((view) => computeOverview(view, readDate(store.clock).latestMs))
  return {
    getBackups: async () => overview(),
    peekBackups: async () => redact(overview()),
    getRecoveryPlan: async () => store.view(planRecovery),
    getStackExport: async ({ reference }: GetRequest) => store.view((view) => planStackExport(view, reference)),
    getRestoreTest: async ({ volumeIds }: RestoreTestRequest) =>
      store.view((view) => {
        return findTestedServices(
          view,
          volumeIds.flatMap((id) => view.get('volume', id) ?? []),
        )
      }),

    async updateBackups(request: UpdateBackupsRequest): Promise<BackupOverview> {
      await store.update((view) => {
        const cluster = view.cluster()
        const backup = changeSettings(view, request, readDate(store.clock).latestMs)
        const automationPaused = request.resume ? undefined : cluster?.automationPaused
        if (cluster && !request.dryRun) view.update('cluster', { ...cluster, backup, automationPaused })
      })
      const forgotten = request.forgetBackups ? store.view((view) => [...view.list('backupRepository')]) : []
      // One transaction for all could exceed the store's limits.
      await Promise.all(forgotten.map(({ id }) => store.update((view) => view.remove('backupRepository', id))))
      return overview()
    },

    async recordBackups({ targetUrl, results }: RecordBackupsRequest) {
      await store.update((view) => {
        if (settingsOf(view).target?.url !== targetUrl)
          throw failedPrecondition('backup-target-changed', 'the backup target was changed meanwhile')
        for (const result of results) applyResult(view, result, readDate(store.clock))
      })
      return {}
    },

    startRestore: (request: StartRestoreRequest) =>
      store.update((view) => {
        const node = request.node === '' ? undefined : findNode(view, request.node)
        return startRestore(view, request, {
          node,
          newId: () => newClusterObjectId(random),
          nowMs: store.clock.wallMs(),
        })
      }),

    getRestore: async ({ volumeId }: RestoreStateRequest): Promise<RestoreState> =>
      store.view((view) => {
        const volume = findRestoredVolume(view, volumeId)
        if (volume === undefined) throw notFound('volume-not-found', `volume ${volumeId} not found`)
        return { volume, reader: findDumpReader(view, volume) }
      }),
  }
}

function changeSettings(view: ReadView, request: UpdateBackupsRequest, nowMs: number): BackupSettings {
  const current = settingsOf(view)
  const {
    enabled = current.enabled,
    target = current.target,
    schedule = current.schedule,
    keep = current.keep,
    testsOff = current.testsOff,
    recoveryTimeMs = current.recoveryTimeMs,
  } = request
  if (parseRetention(keep) === undefined) throw badSetting('Keep', `invalid retention "${keep}"; use ${RETENTION}`)
  try {
    parseSchedule(schedule)
  } catch (error) {
    throw badSetting('Schedule', messageOf(error).replace(/^label \S+: /, ''))
  }
  const mayWrite = request.takeOver || !isReadOnly(view)
  if (request.enabled === true && !mayWrite) {
    const advice = 'if the old cluster is gone permanently, add --take-over'
    throw failedPrecondition('backups-read-only', `this cluster was restored, and may only read its backups; ${advice}`)
  }
  const starts = enabled && (!current.enabled || isReadOnly(view))
  return {
    enabled,
    target,
    schedule,
    scheduleSet: current.scheduleSet || request.schedule !== undefined,
    keep,
    testsOff,
    recoveryTimeMs: mayWrite ? 0 : recoveryTimeMs,
    recoveryKey: current.recoveryKey || request.recoveryKey,
    enabledAtMs: starts ? nowMs : current.enabledAtMs,
    restores: mayWrite ? countRestores(view.index) : current.restores,
  }
}

const badSetting = (field: string, message: string): Error =>
  invalidArgument('bad-backup-setting', message, { facts: { field } })

function redact({ settings, items, ...rest }: BackupOverview): BackupOverview {
  const { url = '', nodeId = '' } = settings?.target ?? {}
  const target = settings?.target && BackupTarget.fromPartial({ url, nodeId })
  return {
    ...rest,
    settings: settings && { ...settings, target, recoveryKey: '' },
    items: items.map((item) => ({ ...item, images: [] })),
  }
}
