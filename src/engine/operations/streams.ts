/** Gives access to the logs and streams of containers, and runs commands in them. */
import { resizeTerminal } from '../../runtime/container/index.ts'
import { conflict } from '../../shared/base/errors.ts'
import { bundleDirectory } from '../context.ts'
import type { ContainerStreams } from '../contract.ts'
import { attach, openLog, toTaskLog } from '../io/output.ts'
import type { EngineParts } from '../parts.ts'

export function createContainerStreams({ context, execs, get }: EngineParts): ContainerStreams {
  return {
    logs: async (reference, options, signal) => openLog(context, get(reference), options, signal),
    taskLogs: () => context.containerIndex.all().flatMap((container) => toTaskLog(context, container) ?? []),
    attach: async (reference, options, signal) => attach(context, get(reference), options, signal),

    async resize(reference, height, width) {
      const container = get(reference)
      if (!container.running) throw conflict('container-not-running', `container ${container.id} is not running`)
      if (!container.facts.config.Tty) return
      await resizeTerminal(bundleDirectory(context, container.id), height, width)
      context.events.container(container, 'resize', { height: String(height), width: String(width) })
    },

    execCreate: async (reference, request) => execs.create(get(reference), request),
    execStart: (execId, options, signal) => execs.start(execId, options, signal),
    execResize: (execId, height, width) => execs.resize(execId, height, width),
    execInspect: async (execId) => execs.inspect(execId),
  }
}
