/** Runs the bundled essaim client and the stock docker client. */
import { execFile } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { createServer, type Server } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

export const ROOT = join(import.meta.dirname, '../../..')
export const DOCKER = '/usr/local/bin/docker'
/** Timeout for a command on a busy machine, so that a hanging command fails only its own test. */
const LONGEST_RUN_MS = 60_000

export const dockerIsMissing = existsSync(DOCKER) ? false : `${DOCKER} is not there`

export interface Result {
  readonly status: number
  readonly stdout: string
  readonly stderr: string
}

export interface Clients {
  readonly directory: string
  docker(args: readonly string[], input?: string): Promise<Result>
  essaim(args: readonly string[], input?: string): Promise<Result>
  remove(): void
}

export async function makeClients(
  socket: (directory: string) => string,
  variables: NodeJS.ProcessEnv = {},
): Promise<Clients> {
  const directory = mkdtempSync(join(tmpdir(), 'essaim-cli-'))
  symlinkSync(join(ROOT, 'dist/essaim.cjs'), join(directory, 'essaim.cjs'))
  const env = {
    ...process.env,
    DOCKER_HOST: `unix://${socket(directory)}`,
    DOCKER_CONFIG: join(directory, 'config'),
    TZ: 'UTC',
    ...variables,
  }
  return {
    directory,
    docker: (args, input) => run(DOCKER, args, env, input),
    essaim: (args, input) => run(process.execPath, ['--', join(directory, 'essaim.cjs'), ...args], env, input),
    remove: () => rmSync(directory, { recursive: true, force: true }),
  }
}

export function run(file: string, args: readonly string[], env: NodeJS.ProcessEnv, input = ''): Promise<Result> {
  return new Promise((resolve, reject) => {
    const child = execFile(
      file,
      args,
      { env, maxBuffer: 64 * 1024 * 1024, timeout: LONGEST_RUN_MS },
      (error, stdout, stderr) => {
        if (error !== null && typeof error.code !== 'number')
          reject(new Error(`${file} ${args.join(' ')} was not run to its end: ${stderr}`, { cause: error }))
        else resolve({ status: error === null ? 0 : Number(error.code), stdout, stderr })
      },
    )
    // The command may exit without reading its input.
    child.stdin?.on('error', () => undefined).end(input)
  })
}

export interface Recorded {
  readonly line: string
  readonly body: unknown
  readonly headers: Readonly<Record<string, string | undefined>>
}

/** An engine that records each request and, by default, refuses it. */
export class Recorder {
  /** Set this for commands that send several requests. Each gets an empty object as its response. */
  accepts = false
  readonly recorded: Recorded[] = []
  readonly #server: Server

  constructor() {
    this.#server = createServer((request, response) => {
      let text = ''
      request.setEncoding('utf8').on('data', (chunk: string) => (text += chunk))
      request.once('end', () => {
        if (request.url?.endsWith('/_ping') === true) {
          response.writeHead(200, { 'Api-Version': '1.50', Ostype: 'linux' }).end()
          return
        }
        this.recorded.push({
          line: `${request.method ?? ''} ${request.url ?? ''}`,
          body: text === '' ? undefined : (JSON.parse(text) as unknown),
          headers: { auth: request.headers['x-registry-auth'] as string | undefined },
        })
        const [status, body] = this.accepts ? [200, '{}'] : [500, '{"message":"recorded"}']
        response.writeHead(status, { 'Content-Type': 'application/json' }).end(body)
      })
    })
  }

  listen(socket: string): Promise<void> {
    return new Promise((resolve) => this.#server.listen(socket, resolve))
  }

  close(): Promise<void> {
    return new Promise((resolve) => {
      this.#server.close(() => resolve())
      this.#server.closeAllConnections()
    })
  }

  take(): readonly Recorded[] {
    return this.recorded.splice(0)
  }
}

/** Removes null, empty, zero and false values. Go sends them, and JavaScript omits them. */
export function pruned(value: unknown): unknown {
  if (Array.isArray(value))
    return value.every((each) => pruned(each) === undefined)
      ? undefined
      : value.map((each: unknown) => pruned(each) ?? each)
  if (typeof value === 'object' && value !== null) {
    const entries = Object.entries(value)
      .map(([key, each]) => [key, pruned(each)] as const)
      .filter(([, each]) => each !== undefined)
      .sort(([a], [b]) => (a < b ? -1 : 1))
    return entries.length === 0 ? undefined : Object.fromEntries(entries)
  }
  return value === null || value === '' || value === 0 || value === false ? undefined : value
}
