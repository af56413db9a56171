/** Reads and writes the files of containers. */
import { remappingOf, timed } from '../context.ts'
import type { ContainerFiles } from '../contract.ts'
import { getArchive, putArchive, statArchive } from '../files/archive.ts'
import { findContainerData } from '../files/container-data.ts'
import { findStrayData } from '../files/stray-data.ts'
import type { EngineParts } from '../parts.ts'

export function createContainerFiles({ context, get }: EngineParts): ContainerFiles {
  return {
    getArchive: (reference, path, signal) =>
      getArchive(context, { container: get(reference), reference, path, signal }),
    statArchive: (reference, path, signal) =>
      statArchive(context, { container: get(reference), reference, path, signal }),
    findData: async (reference) => findContainerData(context, get(reference)),
    findStrayData: async (reference) => findStrayData(get(reference), context.options.clock),

    async putArchive(reference, path, archive, options, signal) {
      const place = { container: get(reference), reference, path, signal }
      return putArchive(context, place, archive, options)
    },

    exportFilesystem(reference) {
      const container = get(reference)
      context.events.container(container, 'export')
      return context.options.snapshots.exportTar(container.id, remappingOf(context, container)?.ownerInside)
    },

    async changes(reference) {
      const { id } = get(reference)
      return timed(context, 'changes', () => context.options.snapshots.changes(id))
    },
  }
}
