/** Executes one RUN instruction in a container of the current image. The container's changes become the next layer. */
import { EssaimError, messageOf, resourceExhausted } from '../../shared/base/errors.ts'
import type { HostConfig, Mount } from '../../shared/api-types/containers.ts'
import type { Restriction } from '../../shared/causes/restrictions.ts'
import type { ContainerEngine, MemoryFile } from '../contract.ts'
import type { BuildReporter } from './reporter.ts'
import type { BlockedDestinations } from '../../overlay/contract.ts'

export interface RunRequest {
  readonly imageId: string
  readonly blocked: BlockedDestinations | undefined
  readonly command: readonly string[]
  /** Variables that are added to the image's environment. */
  readonly env: readonly string[]
  readonly secretEnv: readonly string[]
  readonly hostname: string
  readonly userNamespace: string | undefined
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

const PAGE_BYTES = 4_096
/** As for tasks, so much is not counted. A password then leaves the limit as the user has set it. */
const FREE_FILE_BYTES = 1 << 20
/** The engine refuses a lower limit. */
const MIN_MEMORY_BYTES = 6 << 20

/**
 * Each mounted secret is a file in the node's memory, outside the container's cgroup. So it lowers that cgroup's limit.
 */
function chargeMemoryFiles({ container, memoryFiles }: RunRequest): Partial<HostConfig> {
  const limitBytes = container.Memory ?? 0
  const swapBytes = container.MemorySwap ?? 0
  const fileBytes = memoryFiles.reduce((sum, { data }) => sum + Math.ceil(data.length / PAGE_BYTES) * PAGE_BYTES, 0)
  if (limitBytes <= 0 || fileBytes <= FREE_FILE_BYTES) return {}
  if (limitBytes - fileBytes < MIN_MEMORY_BYTES) {
    const sizes = `${Math.ceil(fileBytes / 2 ** 20)} MiB, and it may use ${Math.floor(limitBytes / 2 ** 20)} MiB of memory`
    throw resourceExhausted('secrets-too-large', `the secrets that this RUN mounts have ${sizes}`)
  }
  return { Memory: limitBytes - fileBytes, ...(swapBytes > 0 && { MemorySwap: swapBytes - fileBytes }) }
}

/**
 * Runs the command, and calls `commit` with the id of the exited container.
 * @throws failed-precondition `command-failed`, with `exitCode` and `restriction`; resource-exhausted
 * `secrets-too-large`, `build-evicted`; errors of the engine
 */
export async function runCommand<T>(
  parts: RunParts,
  request: RunRequest,
  commit: (containerId: string) => Promise<T>,
): Promise<T> {
  const { engine, reporter, signal } = parts
  const { id, warnings } = await engine.create({
    temporary: true,
    isBuild: true,
    memoryFiles: request.memoryFiles,
    secretEnv: request.secretEnv,
    userNamespace: request.userNamespace,
    blocked: request.blocked,
    request: {
      // A container in the network of another one has that one's name.
      Hostname: request.container.NetworkMode?.startsWith('container:') === true ? '' : request.hostname,
      Image: request.imageId,
      Cmd: request.command,
      // An empty string removes the image's entrypoint.
      Entrypoint: [''],
      Env: request.env,
      Healthcheck: { Test: ['NONE'] },
      HostConfig: { ...request.container, ...chargeMemoryFiles(request), Mounts: request.mounts },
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
    if (exitCode === 0) return
    const { memoryKill, State } = await engine.inspectBriefly(id)
    if (memoryKill) throw resourceExhausted('build-evicted', `the build was ${State.Error}`)
    throw commandFailed(command, exitCode, await engine.findRestriction(id))
  } finally {
    streams.close()
  }
}

function commandFailed(command: readonly string[], exitCode: number, restriction: Restriction | undefined): Error {
  return new EssaimError({
    class: 'failed-precondition',
    code: 'command-failed',
    message: `The command '${command.join(' ')}' returned a non-zero code: ${exitCode}`,
    facts: { exitCode, command: command.join(' '), ...(restriction && { restriction }) },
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
