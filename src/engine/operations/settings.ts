/** Creates containers, and changes their settings. */
import { invalidArgument } from '../../shared/base/errors.ts'
import { timed } from '../context.ts'
import type { ContainerSettings } from '../contract.ts'
import { createContainer } from '../create/creation.ts'
import { rename } from '../create/rename.ts'
import { applyUpdate } from '../create/update.ts'
import type { EngineParts } from '../parts.ts'

export function createContainerSettings({ context, get }: EngineParts): ContainerSettings {
  return {
    async create(options) {
      const { container, warnings } = await timed(context, 'create', () => createContainer(context, options))
      return { id: container.id, warnings }
    },

    async rename(reference, name) {
      const container = get(reference)
      if (name === '') throw invalidArgument('bad-container-name', 'Neither old nor new names may be empty')
      await container.queue.run(() => rename(context, container, name))
    },

    async keep(reference) {
      const container = get(reference)
      await container.queue.run(async () => {
        await context.options.snapshots.sync()
        delete container.facts.temporary
        container.isBuild = false
        context.records.save(container.record)
        await context.records.sync(container.id)
      })
    },

    async update(reference, request) {
      const container = get(reference)
      const warnings = await container.queue.run(() => Promise.resolve(applyUpdate(context, container, request)))
      await context.records.sync(container.id)
      context.events.container(container, 'update')
      return { warnings }
    },
  }
}
