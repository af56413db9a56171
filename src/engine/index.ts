/**
 * The node's container engine. It combines runtime and data plane for the Engine API and the worker's executor.
 *
 * Guarantees: containers keep running when this process exits. After a start, even after a SIGKILL, all running
 * containers are found again, ended ones have their exit code, and incomplete ones are removed. Every field of a create
 * request has an effect or is refused (`create/fields.ts`).
 *
 * `operations/` has one file for each interface of `contract.ts`. Each finds the container, and calls the directory
 * that does the work.
 *
 * Callers must first start images, snapshots, volumes and the network plane, and then the engine. They must stop them
 * in the opposite order.
 */
import type { EngineOptions } from './components.ts'
import type { ContainerEngine } from './contract.ts'
import { createContainerControl } from './operations/control.ts'
import { createContainerFiles } from './operations/files.ts'
import { createContainerNetworks } from './operations/networks.ts'
import { createEngineProcess } from './operations/process.ts'
import { createContainerQueries } from './operations/queries.ts'
import { createContainerSettings } from './operations/settings.ts'
import { createContainerStreams } from './operations/streams.ts'
import { createEngineParts } from './parts.ts'

export type { Attachment, AttachmentRequest, ClusterNetworks, EngineOptions } from './components.ts'
export type * from './contract.ts'

export function createContainerEngine(options: EngineOptions): ContainerEngine {
  const parts = createEngineParts(options)
  return {
    ...createEngineProcess(parts),
    ...createContainerSettings(parts),
    ...createContainerControl(parts),
    ...createContainerQueries(parts),
    ...createContainerStreams(parts),
    ...createContainerFiles(parts),
    ...createContainerNetworks(parts),
  }
}
