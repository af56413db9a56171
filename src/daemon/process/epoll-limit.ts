/**
 * Keeps containers from using up the epoll watches of essaimd. The kernel limits them per user, and root in a container
 * is the same user. Node.js aborts if it gets no watch.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { totalmem } from 'node:os'
import { messageOf } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { pathExists } from '../../shared/base/read-state.ts'

const LIMIT = 'fs/epoll/max_user_watches'
/** Exists only in the machine's first network namespace. */
const FIRST_NAMESPACE = 'net/ipv4/neigh/default/gc_thresh3'
/** A watch takes at least this much memory. The kernel counts it towards the container's memory limit. */
const WATCH_BYTES = 128

/**
 * Raises the limit so far that a container runs out of memory before it runs out of watches. The limit applies to the
 * whole machine, so essaimd does not change it from inside a container or another network namespace.
 */
export function raiseEpollLimit(logger: Logger, settings = '/proc/sys'): void {
  if (!pathExists(`${settings}/${FIRST_NAMESPACE}`)) return
  const path = `${settings}/${LIMIT}`
  const desired = Math.ceil(totalmem() / WATCH_BYTES)
  try {
    if (Number(readFileSync(path, 'utf8')) < desired) writeFileSync(path, String(desired))
  } catch (error) {
    logger.warn({ desired, reason: messageOf(error) }, 'cannot raise fs.epoll.max_user_watches')
  }
}
