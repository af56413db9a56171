/**
 * Translates texts that come without a cause: messages from Docker, and from Essaim before feature level 8. Such texts
 * also stay in stores and backups. The patterns describe what those programs wrote, so they do not follow our own
 * wording.
 */
import type { TaskCause } from './task-codes.ts'

const PREFIXES = [
  ['no-suitable-node', /^no suitable node/],
  ['node-unsuitable', /^assigned node no longer meets constraints$/],
  ['no-such-image', /^No such image/],
  ['cannot-run-command', /^starting container failed: .*exec: "/],
  ['port-closed', /^port [\d or]+ does not accept connections/],
  ['ended-early', /^task: ended before it accepted connections/],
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
  ['other-service', /"(?:docker|essaim) service rm (\S+)"/],
  ['replica', /"(?:docker|essaim) service scale (\S+)=1"/],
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

/** Returns the hostname of the node whose loss has ended an operation on a volume. */
export function translateVolumeFailure(reason: string): string | undefined {
  return /^node (\S+) is down$/.exec(reason)?.[1]
}

/** Returns the hostname of the node that a network problem is about. */
export function translateNetworkProblem(problem: string): string | undefined {
  return / tasks on (\S+):/.exec(problem)?.[1]
}

export const describesRemoval = (historyText: string, service: string): boolean =>
  historyText === `${service} was removed`

export const describesRollback = (causeOfVersion: string): boolean => causeOfVersion.startsWith('rolled back')

export const describesFailedCheck = (imageUpdateMessage: string): boolean => imageUpdateMessage.startsWith('cannot ')

/** Docker's clients match these texts too, so the Engine API cannot change them. */
const ENGINE_ERRORS = [
  // Its text also matches the next pattern.
  ['manager-not-ready', /Manager is being prepared/],
  ['not-a-manager', /not a swarm manager|not part of a swarm/i],
  ['no-such-image', /no such image/i],
  ['no-such-container', /^No such container/],
  ['out-of-sequence', /out of sequence/],
  ['not-implemented', /not implemented/i],
] as const

/** Returns what the message of an error of the Engine API means. Docker's replies have no codes. */
export function translateEngineError(message: string): (typeof ENGINE_ERRORS)[number][0] | undefined {
  return ENGINE_ERRORS.find(([, pattern]) => pattern.test(message))?.[0]
}

/** Returns why the engine could not run a container's command, or undefined if the command is not to blame. */
export function translateStartError(message: string): 'not-found' | 'not-executable' | undefined {
  if (/executable file not found|no such file or directory|system cannot find the file specified/.test(message))
    return 'not-found'
  return /permission denied|not a directory|is a directory/i.test(message) ? 'not-executable' : undefined
}

/** What crun, runc and `env` print for a command that exists, but whose interpreter does not. */
const MISSING_INTERPRETER = [
  /^exec container process \(missing dynamic library\?\)/,
  /^exec \S+: no such file or directory/,
  /^\S*env: .*(\r|\\r)['’]: No such file/,
]

export const lacksInterpreter = (line: string): boolean => MISSING_INTERPRETER.some((pattern) => pattern.test(line))

/** The operation and the error, as tar, coreutils, busybox, Node.js and Go print them in one line. */
const NAMESPACE_ERRORS = [
  ['high-ids', /chown|chgrp|ownership|set(e|re|res)?[ug]id|setgroups/i, /invalid argument|EINVAL/i],
  // Any change of a file whose owner is outside the namespace, as after ADD.
  ['high-ids', /./, /value too large for (defined )?data type|EOVERFLOW/i],
  ['device-files', /mknod|special file|create node/i, /operation not permitted|EPERM/i],
] as const

/** Other users get this error for any file that is not theirs. */
const ERROR_OF_ROOT = ['high-ids', /chown|chgrp|chmod/i, /operation not permitted|EPERM/i] as const

/**
 * Returns the operation that a user namespace has refused, according to a program's output. The kernel keeps no record
 * of that.
 * @param isRoot whether the program ran as root, with the default capabilities
 */
export function translateNamespaceError(
  output: string,
  isRoot: boolean,
): (typeof NAMESPACE_ERRORS)[number][0] | undefined {
  const lines = output.split('\n')
  const known = isRoot ? [...NAMESPACE_ERRORS, ERROR_OF_ROOT] : NAMESPACE_ERRORS
  return known.find(([, call, error]) => lines.some((line) => call.test(line) && error.test(line)))?.[0]
}

/** Returns whether a program has failed to write, replace or delete a mounted file with one of these names. */
export function mentionsReadOnlyFile(output: string, names: readonly string[]): boolean {
  const isRefused = (line: string): boolean => /read-only file system|resource busy|\b(EROFS|EBUSY)\b/i.test(line)
  return output.split('\n').some((line) => isRefused(line) && names.some((name) => line.includes(name)))
}

/** The API has this prefix for programs that expect dockerd's texts. It tells people nothing. */
export const withoutRpcPrefix = (message: string): string => message.replaceAll(/rpc error: code = \w+ desc = /g, '')
