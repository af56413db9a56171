/** Connects the upgrades of src/data/databases to the daemon. Their code is loaded at the first one. */
import { join } from 'node:path'
import { VolumesService, type UpgradePlan } from '../../../proto/gen/volumes.ts'
import { Workspace } from '../../data/backup/workspace.ts'
import { checkRestoredFiles } from '../../data/databases/restored-files.ts'
import type { UpgradeComponents } from '../../data/databases/upgrade.ts'
import type { VolumeOperator } from '../../worker/volumes/contract.ts'
import type { Basics, NodePart } from '../node-part.ts'
import { callManager, type CallingNode } from '../node/call-manager.ts'

interface UpgradeNeeds extends Pick<UpgradeComponents, 'engine' | 'images' | 'disk' | 'volumes' | 'makeRoom'> {
  readonly node: CallingNode
}

export function createDatabaseUpgrades({ clock, configuration }: Basics, { node, ...needs }: UpgradeNeeds): NodePart {
  const workspace = new Workspace(join(configuration.dataRoot, 'database-upgrades'))
  const components: UpgradeComponents = {
    ...needs,
    clock,
    workspace,
    getPlan: async (volumeId, signal) =>
      (await callManager(node, VolumesService.getUpgrade, { volumeId }, signal)) as UpgradePlan,
    skip: (volumeId, signal) => callManager(node, VolumesService.skipUpgrade, { volumeId }, signal),
  }
  const load = async () => (await import('../../data/databases/upgrade.ts')).createUpgradeOperator(components)
  const operator: VolumeOperator = {
    prepare: async (job) => (await load()).prepare(job),
    finish: async (job) => (await load()).finish(job),
  }
  return {
    start: () => workspace.clean(),
    volumeExtension: {
      operator: ({ operation }) => (operation?.kind?.$case === 'upgrade' ? operator : undefined),
      beforeStop: (job) => checkRestoredFiles(components, job),
    },
  }
}
