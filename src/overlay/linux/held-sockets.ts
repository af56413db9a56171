/**
 * Keeps the DNS sockets of all containers in queues of descriptors. A small process that does nothing else also keeps
 * the ends of these queues open. There are several queues, because removing an entry means walking through its queue.
 */
import { libc } from '../../shared/base/libc.ts'
import type { HeldSockets } from '../model/steps.ts'
import { notFound } from '../../shared/base/errors.ts'
import { isAlive, type ProcessIdentity } from '../../shared/base/process-identity.ts'
import { DescriptorQueue, type Parked } from './descriptor-queue.ts'
import { check, SYS_PIDFD_GETFD, SYS_PIDFD_OPEN } from './libc.ts'

/**
 * Number of queues. With 200 containers, removing an entry then visits 50 entries. Each queue has two descriptors in
 * the holder, starting at descriptor 3.
 */
const QUEUES = 4
const FIRST_DESCRIPTOR = 3

export class HeldSocketQueues {
  #queues: readonly DescriptorQueue[] = []

  /**
   * Creates empty queues. Returns the descriptors that the holder must inherit, in this order, starting at descriptor
   * 3.
   */
  open(): readonly number[] {
    if (this.#queues.length === 0) this.#queues = Array.from({ length: QUEUES }, () => DescriptorQueue.create())
    return this.#queues.flatMap((queue) => queue.descriptors)
  }

  /**
   * Takes the queues from an earlier process's holder. Returns copies of the sockets in them (pidfd_getfd(2)).
   *
   * @throws not-found when the holder has ended
   */
  adopt(holder: ProcessIdentity): readonly HeldSockets[] {
    const pidfd = check(libc.syscall(SYS_PIDFD_OPEN, holder.pid, 0, 0), `find the holder ${holder.pid}`)
    try {
      // The descriptor always refers to this process, even if its pid is reused.
      if (!isAlive(holder)) throw notFound('holder-ended', 'the holder of DNS sockets has ended')
      const fetch = (index: number): number =>
        check(libc.syscall(SYS_PIDFD_GETFD, pidfd, FIRST_DESCRIPTOR + index, 0), 'take a descriptor from the holder')
      this.#queues = Array.from({ length: QUEUES }, (_, index) =>
        DescriptorQueue.of([fetch(2 * index), fetch(2 * index + 1)]),
      )
    } finally {
      libc.close(pidfd)
    }
    return this.#takeAll()
  }

  #takeAll(): readonly HeldSockets[] {
    const found = new Map<string, HeldSockets>()
    for (const queue of this.#queues) {
      queue.walk(({ name, fds }) => {
        const [udp, tcp] = fds
        // An entry is there twice when a process was killed during a walk.
        if (udp === undefined || tcp === undefined || found.has(name)) return 'drop'
        found.set(name, { name, udp, tcp })
        return 'take'
      })
    }
    return [...found.values()]
  }

  #queueOf(name: string): DescriptorQueue | undefined {
    let sum = 0
    for (const character of name) sum = (sum * 31 + character.charCodeAt(0)) >>> 0
    return this.#queues[sum % QUEUES]
  }

  put(parked: Parked): void {
    this.#queueOf(parked.name)?.put(parked)
  }

  drop(name: string): void {
    this.#queueOf(name)?.walk((parked) => (parked.name === name ? 'drop' : 'keep'))
  }

  close(): void {
    for (const queue of this.#queues) queue.close()
    this.#queues = []
  }
}
