/** Executes one RUN instruction in a container of the current image. The container's changes become the next layer. */
import { EssaimError, messageOf } from '../../shared/base/errors.ts'
import type { HostConfig, Mount } from '../../shared/api-types/containers.ts'
import type { ContainerEngine, MemoryFile } from '../contract.ts'
import type { BuildReporter } from './reporter.ts'

export interface RunRequest {
  readonly imageId: string
  readonly command: readonly string[]
  /** Variables that are added to those of the image. */
  readonly env: readonly string[]
  readonly container: Partial<HostConfig>
  readonly mounts: readonly Mount[]
  readonly memoryFiles: readonly MemoryFile[]
  readonly remove: boolean
  readonly forceRemove: boolean
}

export interface RunParts {
  readonly engine: ContainerEngine
  readonly reporter: BuildReporter
  readonly signal: AbortSignal
}

/**
 * Runs the command, and calls `commit` with the id of the ended container.
 * @throws failed-precondition `command-failed`, with `exitCode`; errors of the engine
 */
export async function runCommand<T>(
  parts: RunParts,
  request: RunRequest,
  commit: (containerId: string) => Promise<T>,
): Promise<T> {
  const { engine, reporter, signal } = parts
  const { id, warnings } = await engine.create({
    temporary: true,
    memoryFiles: request.memoryFiles,
    request: {
      Image: request.imageId,
      Cmd: request.command,
      // An empty string removes the image's entrypoint.
      Entrypoint: [''],
      Env: request.env,
      Healthcheck: { Test: ['NONE'] },
      HostConfig: { ...request.container, Mounts: request.mounts },
    },
  })
  for (const warning of warnings) await reporter.warn(warning)
  let succeeded = false
  try {
    await reporter.commandStarts(id)
    await runToEnd(parts, id, request.command)
    const result = await commit(id)
    succeeded = true
    return result
  } finally {
    await removeOrKeep(parts, id, signal.aborted || request.forceRemove || (succeeded && request.remove))
  }
}

async function runToEnd({ engine, reporter, signal }: RunParts, id: string, command: readonly string[]): Promise<void> {
  const streams = await engine.attach(
    id,
    { stdin: false, stdout: true, stderr: true, logs: false, stream: true },
    signal,
  )
  try {
    signal.throwIfAborted()
    await engine.startContainer(id)
    for await (const { stream, data } of streams.output) {
      signal.throwIfAborted()
      await reporter.output(stream, data)
    }
    const { exitCode } = await engine.wait(id, 'not-running', signal)
    signal.throwIfAborted()
    if (exitCode !== 0) throw commandFailed(command, exitCode)
  } finally {
    streams.close()
  }
}

function commandFailed(command: readonly string[], exitCode: number): Error {
  return new EssaimError({
    class: 'failed-precondition',
    code: 'command-failed',
    message: `The command '${command.join(' ')}' returned a non-zero code: ${exitCode}`,
    facts: { exitCode, command: command.join(' ') },
  })
}

/** Removes the container, or turns it into a normal container that the user can inspect. */
async function removeOrKeep({ engine, reporter, signal }: RunParts, id: string, remove: boolean): Promise<void> {
  if (!remove) {
    await engine.keep(id)
    return
  }
  try {
    await engine.remove(id, { force: true, volumes: true })
    if (!signal.aborted) await reporter.removed(id)
  } catch (error) {
    await reporter.warn(messageOf(error))
  }
}
