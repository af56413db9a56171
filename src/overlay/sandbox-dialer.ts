/**
 * Connects to a port of a container from inside its network namespace, so that no rule and no other container is
 * involved.
 */
import { Socket } from 'node:net'
import { sleep, type Clock } from '../shared/base/clock.ts'
import { libc } from '../shared/base/libc.ts'
import type { SandboxState } from './contract.ts'
import type { Kernel } from './linux/kernel.ts'
import { connectSocket } from './linux/sockets.ts'

/**
 * The kernel responds immediately, unless the server's queue is full. After the last pause, the port counts as closed.
 */
const PAUSES_MS = [0, 1, 10, 100, 1_000, 2_000]

/** Returns undefined if no address of the sandbox accepts the connection. */
export async function dialSandbox(
  kernel: Kernel,
  clock: Clock,
  sandbox: SandboxState,
  port: number,
): Promise<Socket | undefined> {
  const own = sandbox.endpoints.map(({ address }) => address).filter((address) => address !== '')
  // Many servers trust their loopback. Every program on the user's machine would then get in without a password.
  for (const address of [...own, '127.0.0.1', '::1']) {
    // The kernel may have no IPv6, or the container may have ended.
    // eslint-disable-next-line essaim/no-discarded-errors -- the caller reports that no address works
    const [fd] = await kernel.run([{ do: 'socket.create', ns: sandbox.netnsPath, address }]).catch(() => [])
    if (typeof fd !== 'number') continue
    if (await connects(clock, fd, address, port))
      return new Socket({ fd, readable: true, writable: true, allowHalfOpen: true }).setNoDelay()
    libc.close(fd)
  }
  return undefined
}

async function connects(clock: Clock, fd: number, address: string, port: number): Promise<boolean> {
  for (const pauseMs of PAUSES_MS) {
    await sleep(clock, pauseMs)
    const state = connectSocket(fd, address, port)
    if (state !== 'pending') return state === 'connected'
  }
  return false
}
