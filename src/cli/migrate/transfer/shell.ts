/** Runs programs in containers of either side, through `exec`. */
import { addAbortListener } from 'node:events'
import type { Duplex } from 'node:stream'
import type { ExecInspect } from '../../../shared/api-types/containers.ts'
import { failedPrecondition } from '../../../shared/base/errors.ts'
import { toPlainText } from '../../../shared/base/safe-text.ts'
import type { EngineClient } from '../../client.ts'
import { demultiplex } from '../../streams.ts'
import { waitFor, type Waiting } from '../calls.ts'

const ERROR_LENGTH = 1_000
/** More than a secret, Traefik's certificates or a list of measurements can have. */
const MAX_OUTPUT_BYTES = 64 << 20
const EXIT_TIMEOUT_MS = 15_000

/** A running container. */
export interface Shell {
  readonly client: EngineClient
  readonly id: string
}

export interface Execution {
  readonly input: Duplex
  readonly output: AsyncGenerator<Buffer>
  /** Call it after the end of `output`. @throws failed-precondition `migrate-program`, with the program's errors */
  requireSuccess(): Promise<void>
}

export async function execute({ client, id }: Shell, command: readonly string[], waiting: Waiting): Promise<Execution> {
  const body = { Cmd: command, User: '0', AttachStdin: true, AttachStdout: true, AttachStderr: true }
  const { Id } = await client.json<{ Id: string }>('POST', `/containers/${id}/exec`, { body })
  const { socket } = await client.hijack(`/exec/${Id}/start`, { body: { Detach: false, Tty: false } })
  socket.on('error', () => undefined)
  // Close the socket on abort even if the output is never read: an open connection would keep this process alive.
  const listener = addAbortListener(waiting.signal, () => socket.destroy())
  let errors = ''
  async function* read(): AsyncGenerator<Buffer> {
    try {
      for await (const { stream, data } of demultiplex(socket)) {
        if (stream === 1) yield data
        else errors = (errors + data.toString()).slice(-ERROR_LENGTH)
      }
    } finally {
      listener[Symbol.dispose]()
    }
  }
  const requireSuccess = (): Promise<void> =>
    waitFor({ ...waiting, timeoutMs: EXIT_TIMEOUT_MS }, async () => {
      const { Running, ExitCode } = await client.json<ExecInspect>('GET', `/exec/${Id}/json`)
      if (Running || ExitCode === null) return `the connection to ${client.endpoint.url} was lost`
      if (ExitCode === 0) return undefined
      throw failedPrecondition(
        'migrate-program',
        toPlainText(errors.trim()) || `a program has exited with status ${ExitCode}`,
      )
    })
  return { input: socket, output: read(), requireSuccess }
}

/** Runs a program to its end, and returns its output. @throws failed-precondition `migrate-program` */
export async function run(shell: Shell, command: readonly string[], waiting: Waiting): Promise<Buffer> {
  const chunks: Buffer[] = []
  let length = 0
  const program = await execute(shell, command, waiting)
  for await (const chunk of program.output) {
    length += chunk.length
    if (length > MAX_OUTPUT_BYTES) throw failedPrecondition('migrate-program', 'a program prints too much')
    chunks.push(chunk)
  }
  await program.requireSuccess()
  return Buffer.concat(chunks)
}

/** @param args are `$1` and so on. They may be hostile, so they are never part of the script */
export const bash = (script: string, ...args: readonly string[]): readonly string[] => [
  'bash',
  '-euo',
  'pipefail',
  '-c',
  script,
  'bash',
  ...args,
]
