/** Sends datagrams to a Unix socket of this machine, for the journal and the local syslogd. */
import { closeSync } from 'node:fs'
import { sleep, type Clock } from '../../../shared/base/clock.ts'
import { systemErrorCode } from '../../../shared/base/errors.ts'
import { connectDatagram, sendDatagram } from '../../container/libc.ts'

/** Delay before a retry when the receiver's queue is full (ten datagrams by default). */
const FULL_PAUSE_MS = 2

export class DatagramSocket {
  readonly #fd: number
  readonly #clock: Clock
  #closed = false

  /** @throws the system's error when no process listens on the socket */
  constructor(path: string, clock: Clock) {
    this.#fd = connectDatagram(path)
    this.#clock = clock
  }

  /** @throws Error if the socket is closed */
  async send(data: Buffer): Promise<void> {
    for (;;) {
      if (this.#closed) throw new Error('the socket was closed before the line was delivered')
      try {
        sendDatagram(this.#fd, data)
        return
      } catch (error) {
        if (systemErrorCode(error) !== 'EAGAIN') throw error
      }
      await sleep(this.#clock, FULL_PAUSE_MS)
    }
  }

  close(): void {
    if (this.#closed) return
    this.#closed = true
    closeSync(this.#fd)
  }
}
