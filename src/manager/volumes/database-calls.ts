/** Handles the RPCs with which nodes report the locations of their tasks' data and carry out database upgrades. */
import { DumpReader } from '../../../proto/gen/backup.ts'
import { Task, type Node, type ServiceSpec } from '../../../proto/gen/objects.ts'
import type { UpgradePlan, VolumesService } from '../../../proto/gen/volumes.ts'
import { permissionDenied } from '../../shared/base/errors.ts'
import type { RpcCaller, Handlers } from '../rpc/contract.ts'
import { containerOf } from '../facts/service-state.ts'
import type { ReadView, Store } from '../store/index.ts'
import { recordPlaces } from './places.ts'
import { findTaskContainment } from '../../shared/access/index.ts'

/**
 * Creates the handlers for data locations and database upgrades.
 *
 * @throws permission-denied `role-not-authorized`, `no-permit` (from the handlers)
 */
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

/**
 * Returns the volume with its running database upgrade.
 *
 * @throws permission-denied `role-not-authorized`, `no-permit` unless the caller is the upgrade's working node
 */
function requireUpgrade(view: ReadView, caller: RpcCaller, volumeId: string) {
  const volume = view.get('volume', volumeId)
  const operation = volume?.operation
  if (volume === undefined || operation?.nodeId !== requireNode(view, caller).id || operation.kind?.$case !== 'upgrade')
    throw permissionDenied('no-permit', 'this node is not upgrading that volume')
  return { volume, operation, upgrade: operation.kind.value }
}

/**
 * Builds the upgrade plan for the working node. The plan contains only the secrets and configs that the node would
 * receive anyway with the old and the new task.
 */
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
