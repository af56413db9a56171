/** The calls by which nodes report where tasks have their data, and work on the upgrades of databases. */
import { DumpReader } from '../../../proto/gen/backup.ts'
import { Task, type Node, type ServiceSpec } from '../../../proto/gen/objects.ts'
import type { UpgradePlan, VolumesService } from '../../../proto/gen/volumes.ts'
import { permissionDenied } from '../../shared/base/errors.ts'
import type { RpcCaller, Handlers } from '../rpc/contract.ts'
import { containerOf } from '../service-state.ts'
import type { ReadView, Store } from '../store/index.ts'
import { recordPlaces } from './places.ts'
import { findTaskContainment } from '../../shared/access/index.ts'

export function createDatabaseHandlers(store: Store): Omit<Handlers<typeof VolumesService>, 'report'> {
  return {
    async reportPlaces(report, { caller, signal }) {
      await store.update((view) => recordPlaces(view, requireNode(view, caller), report), signal)
      return {}
    },

    getUpgrade: async ({ volumeId }, { caller }) => store.view((view) => toPlan(view, caller, volumeId)),

    async skipUpgrade({ volumeId }, { caller, signal }) {
      await store.update((view) => {
        const { volume, operation, upgrade } = requireUpgrade(view, caller, volumeId)
        const kind = { $case: 'upgrade', value: { ...upgrade, isNeedless: true } } as const
        view.update('volume', { ...volume, operation: { ...operation, kind } })
      }, signal)
      return {}
    },
  }
}

function requireNode(view: ReadView, caller: RpcCaller): Node {
  const node = caller.kind === 'node' ? view.get('node', caller.nodeId) : undefined
  if (node === undefined) throw permissionDenied('role-not-authorized', 'only a node can make this call')
  return node
}

/** @throws permission-denied unless the caller is the working node of an upgrade of that volume */
function requireUpgrade(view: ReadView, caller: RpcCaller, volumeId: string) {
  const volume = view.get('volume', volumeId)
  const operation = volume?.operation
  if (volume === undefined || operation?.nodeId !== requireNode(view, caller).id || operation.kind?.$case !== 'upgrade')
    throw permissionDenied('no-permit', 'this node is not upgrading that volume')
  return { volume, operation, upgrade: operation.kind.value }
}

/** The node gets only the secrets that the old and the new task would bring there too. */
function toPlan(view: ReadView, caller: RpcCaller, volumeId: string): UpgradePlan {
  const { operation, upgrade } = requireUpgrade(view, caller, volumeId)
  const entry = view.get('releaseContent', upgrade.releaseId)?.services.find(({ name }) => name === upgrade.serviceName)
  const toReader = (spec: ServiceSpec | undefined): DumpReader => {
    const { secrets = [], configs = [] } = containerOf(spec) ?? {}
    const task = Task.create({ id: operation.id, nodeId: operation.nodeId, slot: 1 })
    return {
      ...DumpReader.create(),
      task: {
        ...task,
        spec: spec?.task,
        serviceAnnotations: spec?.annotations,
        containment: findTaskContainment(view, spec),
      },
      secrets: secrets.flatMap(({ objectId }) => view.get('secret', objectId) ?? []),
      configs: configs.flatMap(({ objectId }) => view.get('config', objectId) ?? []),
    }
  }
  return { from: toReader(entry?.before), to: toReader(entry?.spec) }
}
