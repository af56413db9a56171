/** Allows one run of `essaim migrate` at a time. The lock is a running container on the manager, with a fixed name. */
import type { Duplex } from 'node:stream'
import { conflict } from '../../../shared/base/errors.ts'
import type { EngineClient } from '../../client.ts'
import { findContainer, unlessMissing } from '../calls.ts'
import { bash } from '../transfer/shell.ts'

const NAME = 'essaim-migration-lock'
/** The lock ends with the connection of this client. If that is not closed, it ends after a minute of silence. */
const LOCK_SCRIPT = 'while read -r -t 60; do :; done'
const HEARTBEAT_MS = 5_000

export class MigrationLock {
  readonly #target: EngineClient
  #held: { readonly id: string; readonly socket: Duplex; readonly heartbeat: NodeJS.Timeout } | undefined

  constructor(target: EngineClient) {
    this.#target = target
  }

  /** Removes the lock of a run that has ended. @throws conflict `migrate-running` if one is at work */
  async requireFree(): Promise<void> {
    const holder = await findContainer(this.#target, NAME)
    if (holder === undefined) return
    if (holder.State.Running)
      throw conflict(
        'migrate-running',
        'another "essaim migrate" is at work on this cluster; if it was cut off, wait a minute',
      )
    await this.#target.json('DELETE', `/containers/${holder.Id}`).catch(unlessMissing)
  }

  /** @param image must have bash @throws conflict if another run was faster */
  async take(image: string): Promise<void> {
    const target = this.#target
    const body = {
      Image: image,
      Cmd: bash(LOCK_SCRIPT),
      OpenStdin: true,
      StdinOnce: true,
      AttachStdin: true,
      HostConfig: { NetworkMode: 'none' },
    }
    const { Id: id } = await target.json<{ Id: string }>('POST', '/containers/create', { query: { name: NAME }, body })
    const query = { stream: true, stdin: true, stdout: true }
    const { socket } = await target.hijack(`/containers/${id}/attach`, { query })
    socket.on('error', () => undefined).resume()
    this.#held = { id, socket, heartbeat: setInterval(() => socket.write('\n'), HEARTBEAT_MS) }
    await target.json('POST', `/containers/${id}/start`)
  }

  /** Returns false after a lost connection, as on a laptop that has slept. Another run may have taken over since. */
  async isHeld(): Promise<boolean> {
    if (this.#held === undefined || !this.#held.socket.readable) return false
    const container = await findContainer(this.#target, this.#held.id)
    return container?.State.Running === true
  }

  /** Never rejects: without its connection, the lock ends by itself. */
  async release(): Promise<void> {
    if (this.#held === undefined) return
    const { id, socket, heartbeat } = this.#held
    this.#held = undefined
    clearInterval(heartbeat)
    await this.#target.json('DELETE', `/containers/${id}`, { query: { force: true } }).catch(() => undefined)
    socket.destroy()
  }
}
