/**
 * BuildKit's protocol for `POST /grpc` and `POST /session`. Most nodes never build images, so its modules are loaded at
 * the first call.
 */
import type { Duplex } from 'node:stream'
import type { BuildkitServer } from './server.ts'
import type { BuildkitParts } from './calls.ts'

export class Buildkit {
  readonly #parts: BuildkitParts
  #server: Promise<BuildkitServer> | undefined

  constructor(parts: BuildkitParts) {
    this.#parts = parts
  }

  /** Serves a client's gRPC calls on a connection that was upgraded to HTTP/2. */
  async serve(connection: Duplex): Promise<void> {
    const server = await this.#loaded()
    server.serve(connection)
  }

  /** See `BuildkitServer.attach`. */
  async attach(...parameters: Parameters<BuildkitServer['attach']>): Promise<void> {
    const server = await this.#loaded()
    await server.attach(...parameters)
  }

  /** See `BuildkitServer.build`. */
  async build(...parameters: Parameters<BuildkitServer['build']>): Promise<string> {
    const server = await this.#loaded()
    return await server.build(...parameters)
  }

  /** Stops the server. Call this after the builder has stopped. */
  async stop(): Promise<void> {
    const server = await this.#server
    server?.stop()
  }

  #loaded(): Promise<BuildkitServer> {
    return (this.#server ??= import('./server.ts').then(({ BuildkitServer: Server }) => new Server(this.#parts)))
  }
}
