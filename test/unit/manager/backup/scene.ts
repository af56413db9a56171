/** A store with services, volumes and backups, for the tests of this directory. */
import { StartRestoreRequest, UpdateBackupsRequest, type BackupResult } from '../../../../proto/gen/backup.ts'
import {
  Backup,
  Cluster,
  MountType,
  Node,
  NodeRole,
  NodeState,
  Service,
  Volume,
  type DeepPartial,
  type Mount,
} from '../../../../proto/gen/objects.ts'
import { OLDEST_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { backupHandlers } from '../../../../src/manager/backup/index.ts'
import { createStore } from '../../../../src/manager/store/index.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'

export const HOUR_MS = 3_600_000
const URL = '/backups'
export const named = (source: string): DeepPartial<Mount> => ({ type: MountType.VOLUME, source, target: `/${source}` })

export function service(name: string, mounts: DeepPartial<Mount>[], labels = {}, constraints: string[] = []): Service {
  const task = {
    runtime: { $case: 'container', value: { image: `${name}:1`, mounts } },
    placement: { constraints },
  } as const
  return Service.fromPartial({ id: name, spec: { annotations: { name, labels }, task } })
}

export function volume(name: string, users: readonly string[], fields: DeepPartial<Volume> = {}): Volume {
  const claims = users.map((serviceName) => ({ serviceName, slots: [1] }))
  return Volume.fromPartial({ id: name, name, nodeId: 'a', hostname: 'a', dataId: 'x', claims, ...fields })
}

/** A cluster with the manager `a`, the worker `b`, the node `lost`, and backups enabled. */
export async function scene(services: readonly Service[], volumes: readonly Volume[], settings: object = {}) {
  const clock = new ManualClock()
  await clock.advance(24 * HOUR_MS)
  const proposer = new MemoryProposer()
  const store = createStore({ clock, proposer })
  proposer.attach(store)
  await store.update((view) => {
    view.create('cluster', Cluster.fromPartial({ id: 'c', featureLevel: OLDEST_LEVEL }))
    for (const [id, state] of Object.entries({ a: NodeState.READY, b: NodeState.READY, lost: NodeState.DOWN }))
      view.create(
        'node',
        Node.fromPartial({
          id,
          role: id === 'a' ? NodeRole.MANAGER : NodeRole.WORKER,
          spec: {},
          description: { hostname: id },
          status: { state },
        }),
      )
    for (const each of services) view.create('service', each)
    for (const each of volumes) view.create('volume', each)
  })
  const calls = backupHandlers({ store, random: systemRandom, findNode: (view, id) => view.get('node', id)! })
  const update = (change: object) => calls.updateBackups(UpdateBackupsRequest.fromPartial(change))
  await update({ enabled: true, target: { url: URL, password: 'sesame' }, recoveryKey: 'the-key', ...settings })
  const record = (repository: string, outcome: BackupResult['outcome']) =>
    calls.recordBackups({ targetUrl: URL, results: [{ repository, outcome }] })
  let count = 0
  return {
    clock,
    store,
    calls,
    update,
    record,
    async save(repository: string, fields: Partial<Backup> = {}) {
      await clock.advance(1_000)
      const value = Backup.fromPartial({ snapshotId: `s${(count += 1)}`, timeMs: clock.wallMs(), ...fields })
      await record(repository, { $case: 'saved', value })
      return value
    },
    item: async (id: string) => (await calls.getBackups()).items.find(({ repository }) => repository?.id === id)!,
    warnings: async () => (await calls.getBackups()).warnings.join('\n'),
    restore: (request: Partial<StartRestoreRequest>) => calls.startRestore(StartRestoreRequest.fromPartial(request)),
  }
}

export const database = (settings = {}) => scene([service('db', [named('v')])], [volume('v', ['db'])], settings)
