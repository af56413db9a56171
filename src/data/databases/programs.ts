/** Runs the programs of a database's image in temporary containers. */
import type { ContainerEngine, CreateOptions } from '../../engine/index.ts'
import { joinedLines } from '../../runtime/log/index.ts'
import { endsWithin, type Clock } from '../../shared/base/clock.ts'
import { hasCode } from '../../shared/base/errors.ts'

export interface TemporaryContainer extends AsyncDisposable {
  readonly id: string
}

const MAX_OUTPUT_LENGTH = 4_096
/** The timeout for `postgres --version`. If it expires, the image's version is treated as unknown. */
const VERSION_TIMEOUT_MS = 60_000
const VERSION_MEMORY_BYTES = 256 * 2 ** 20
/**
 * Prints every installed server version. Some images contain several, and run the version that matches the data files.
 */
const PRINT_VERSIONS =
  'for server in postgres /usr/lib/postgresql/*/bin/postgres /usr/pgsql-*/bin/postgres; do "$server" --version; done 2>/dev/null'

/** Creates a container that is removed when the result is disposed, or at the next start of essaimd. */
export async function createTemporary(engine: ContainerEngine, options: CreateOptions): Promise<TemporaryContainer> {
  const LogConfig = { Type: 'json-file', Config: { 'max-size': '1m', 'max-file': '2' } }
  const request = { ...options.request, HostConfig: { ...options.request.HostConfig, LogConfig } }
  const { id } = await engine.create({ ...options, request, temporary: true })
  return { id, [Symbol.asyncDispose]: () => engine.remove(id, { force: true, volumes: true }) }
}

/** Returns the last `tail` lines of a container's output, cut to `MAX_OUTPUT_LENGTH` characters. */
export async function readOutput(
  engine: ContainerEngine,
  id: string,
  tail: number,
  signal: AbortSignal,
): Promise<string> {
  const { batches } = await engine.logs(id, { stdout: true, stderr: true, follow: false, tail }, signal)
  let text = ''
  for await (const { line } of joinedLines(batches))
    text = `${text}${line.toString().replace(/\n$/, '')}\n`.slice(-MAX_OUTPUT_LENGTH)
  return text.trim()
}

/**
 * Returns the major versions of the PostgreSQL servers in an image, with the default version first. Returns an empty
 * list if the image has no shell.
 */
export async function listServerVersions(
  { engine, clock }: { readonly engine: ContainerEngine; readonly clock: Clock },
  { image, userNamespace }: { readonly image: string } & Pick<CreateOptions, 'userNamespace'>,
  signal: AbortSignal,
): Promise<readonly string[]> {
  const HostConfig = {
    NetworkMode: 'none',
    CapDrop: ['ALL'],
    ReadonlyRootfs: true,
    Memory: VERSION_MEMORY_BYTES,
    PidsLimit: 32,
  }
  const request = {
    Image: image,
    Entrypoint: ['sh', '-c', PRINT_VERSIONS],
    Healthcheck: { Test: ['NONE'] },
    HostConfig,
  }
  await using container = await createTemporary(engine, { request, userNamespace })
  try {
    await engine.startContainer(container.id)
  } catch (error) {
    if (hasCode(error, 'cannot-run-command')) return []
    throw error
  }
  await endsWithin(clock, VERSION_TIMEOUT_MS, engine.wait(container.id, 'not-running', signal))
  const output = await readOutput(engine, container.id, 20, signal)
  return output.match(/(?<=\(PostgreSQL\) )(9\.\d|\d{2,3})/g) ?? []
}
