/** Bugs in the handling of volumes. `--plant NAME` shows that the simulator finds each. */
import type { SourceEdit } from '../kit/edited-source.ts'

export const VOLUME_PLANTS: Readonly<Record<string, readonly SourceEdit[]>> = {
  /** The scheduler forgets which volumes a slot has claimed. */
  'forgotten-claim': [
    { file: 'src/manager/volumes/binding.ts', find: 'leavesData ? [] : claimedBy(view, task)', put: '[]' },
  ],
  /** The last pass of a move begins without waiting for the owner's lock. */
  'copy-before-lock': [{ file: 'src/manager/volumes/phases.ts', find: 'volumes.every(isOutOfUse)', put: 'true' }],
  /** A task starts although its data has not arrived. */
  'start-before-data': [
    { file: 'src/worker/volumes/index.ts', find: 'volumeIds.length && areUsable', put: 'volumeIds.length' },
  ],
  /** A node does not notice that its disk was set back. */
  'ignored-generation': [{ file: 'src/worker/volumes/plan.ts', find: 'live.generation < generation', put: 'false' }],
  /** A late report brings back a volume that has moved away, and a slot waits for it for ever. */
  'late-adoption': [
    { file: 'src/manager/volumes/reports.ts', find: 'storeIndex >= node.volumesReportedAt', put: 'true' },
  ],
  /** The scheduler assigns a second server to a database on a file server. */
  'second-remote-server': [
    { file: 'src/manager/volumes/binding.ts', find: 'findRemoteServer(view, task)', put: 'undefined' },
  ],
  /** With start-first, a server that only its node has recognised waits for the old task, and that one for it. */
  'start-first-deadlock': [
    { file: 'src/manager/orchestrator/slot/succession.ts', find: 'if (isHeldBack(kept.status))', put: 'if (false)' },
  ],
  /** A successor gives up its slot's address although it could have waited for the old task. */
  'needless-new-address': [
    { file: 'src/manager/allocator/slots.ts', find: 'startsBeside(this.#view, successor, rivals)', put: 'true' },
  ],
  /** A container starts while another one of its slot still stops. */
  'start-beside-rival': [
    { file: 'src/worker/volumes/gate.ts', find: '(await controller.hasRival?.()) === true', put: 'false' },
  ],
}
