/**
 * BuildKit's protocol for `POST /grpc` and `POST /session`. Most nodes never build images, so its modules are loaded at
 * the first call.
 */
import type { Duplex } from 'node:stream'
import { Lazy } from '../../../shared/base/lazy.ts'
import type { BuildkitServer } from './server.ts'
import type { BuildkitParts } from './calls.ts'

export class Buildkit {
  readonly #parts: BuildkitParts
  readonly #server = new Lazy(async () => new (await import('./server.ts')).BuildkitServer(this.#parts))

  constructor(parts: BuildkitParts) {
    this.#parts = parts
  }

  /** Serves a client's gRPC calls on a connection that was upgraded to HTTP/2. */
  async serve(connection: Duplex): Promise<void> {
    const server = await this.#server.load()
    server.serve(connection)
  }

  /** See `BuildkitServer.attach`. */
  async attach(...parameters: Parameters<BuildkitServer['attach']>): Promise<void> {
    const server = await this.#server.load()
    await server.attach(...parameters)
  }

  /** See `BuildkitServer.build`. */
  async build(...parameters: Parameters<BuildkitServer['build']>): Promise<string> {
    const server = await this.#server.load()
    return await server.build(...parameters)
  }

  /** Stops the server. Call this after the builder has stopped. */
  async stop(): Promise<void> {
    const server = await this.#server.ifLoaded()
    server?.stop()
  }
}
