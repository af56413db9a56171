/**
 * Translates texts that come without a cause: those of Docker, and of Essaim before feature level 8. Such texts also stay
 * in stores and backups. The patterns describe what those programs wrote, so they do not follow our own wording.
 */
import type { TaskCause } from './tasks.ts'

const PREFIXES = [
  ['no-suitable-node', /^no suitable node/],
  ['node-unsuitable', /^assigned node no longer meets constraints$/],
  ['no-such-image', /^No such image/],
  ['cannot-run-command', /^starting container failed: .*exec: "/],
  ['port-closed', /^port [\d or]+ does not accept connections|^task: ended before it accepted connections/],
  ['volume-unavailable', /^(the data of )?volume \S+ is (on node|being|missing)|^the disk of node \S+ was set back/],
] as const

export function translateTaskError(error: string): TaskCause {
  if (error.startsWith('database in use by')) return translateDatabaseWait(error)
  if (mentionsFullDisk(error)) return { code: 'disk-full' }
  const [code] = PREFIXES.find(([, pattern]) => pattern.test(error)) ?? []
  return code === undefined ? translateExit(error) : { code }
}

/** The kernel's error also arrives in the output of tar, the OCI runtime and plugins. */
export const mentionsFullDisk = (text: string): boolean => /no space left|ENOSPC/i.test(text)

function translateExit(error: string): TaskCause {
  const [status, digits = '0'] = /^task: non-zero exit \((\d{1,10})\)/.exec(error) ?? []
  const exitCode = error.startsWith('killed: ') ? 137 : Number(digits)
  if (error.endsWith('its node went down')) return { code: 'node-down', exitCode }
  if (error.includes('the node has no memory left')) return { code: 'node-out-of-memory', exitCode }
  if (error.includes('dockerexec: unhealthy container'))
    return { code: 'unhealthy', exitCode, lackedMemory: error.includes('out of memory') }
  const limitMiB = /killed: out of memory \(limit (\d{1,9}) MiB\)$/.exec(error)?.[1]
  if (limitMiB !== undefined) return { code: 'out-of-memory', exitCode, limitBytes: Number(limitMiB) * 2 ** 20 }
  return error === status ? { code: 'exited', exitCode } : { code: 'other' }
}

const HOLDER_ADVICE = [
  ['other-service', /"docker service rm (\S+)"/],
  ['replica', /"docker service scale (\S+)=1"/],
  ['old-task', /when the old one has stopped/],
  ['lost-node', /is down, but may still write/],
] as const

function translateDatabaseWait(error: string): TaskCause {
  for (const [holder, advice] of HOLDER_ADVICE) {
    const match = advice.exec(error)
    if (match) return { code: 'database-in-use', holder, service: match[1] ?? '' }
  }
  return { code: 'database-in-use', holder: 'container', service: '' }
}

/** Returns the id of the task that the message of an update blames. */
export function translateUpdateMessage(message: string): string | undefined {
  return /task (\w+)$/.exec(message)?.[1]
}
