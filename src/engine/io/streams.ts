/** Provides the standard input of a container or an exec as a stream. */
import { Duplex } from 'node:stream'
import type { ContainerConfig } from '../../engine-api/containers.ts'
import type { StreamHub } from '../../runtime/container/index.ts'

/**
 * Returns whether standard input ends when the first client disconnects. It does not with a terminal, because the user
 * may attach again.
 */
export function inputEndsWithClient({
  OpenStdin,
  StdinOnce,
  Tty,
}: Pick<ContainerConfig, 'OpenStdin' | 'StdinOnce' | 'Tty'>): boolean {
  return OpenStdin && StdinOnce && !Tty
}

/** @param closes whether the end of this stream closes the container's standard input */
export function inputOf(hub: StreamHub, closes: boolean): Duplex {
  return new Duplex({
    read() {
      this.push(null)
    },
    write(chunk: Buffer, _encoding, done) {
      hub.write(chunk).then(() => done(), done)
    },
    final(done) {
      if (closes) hub.closeStdin()
      done()
    },
  })
}
