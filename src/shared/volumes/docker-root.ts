/**
 * Recognises mounts of dockerd's data root, which the usual stacks of monitoring and management tools have. Pure. See
 * docs/reference/compatibility.md#mounts-of-dockers-data-root.
 */
import { resolvePath } from '../base/clean-path.ts'

export const DOCKER_VOLUMES = '/var/lib/docker/volumes'

/** Every machine with dockerd has these directories. Other paths in its data root may hold a user's own files. */
const DOCKER_STATE = /^\/var\/lib\/docker(\/(buildkit|containers|image|network|overlay2|plugins|swarm))?$/

export const isDockerVolumes = (path: string): boolean => resolvePath('/', path) === DOCKER_VOLUMES

/** Returns whether a path is a directory with dockerd's private files, for which Essaim has no equivalent. */
export const isDockerState = (path: string): boolean => DOCKER_STATE.test(resolvePath('/', path))

/** Returns whether a path belongs to the engine of each node, and not to the service that mounts it. */
export const isDockerDirectory = (path: string): boolean => isDockerVolumes(path) || isDockerState(path)

/** Returns a warning if the source of a bind mount lacks the files that it would have with dockerd. */
export function warnOfDockerFiles(source: string): readonly string[] {
  const advice = findAdvice(resolvePath('/', source))
  return advice === undefined ? [] : [`${source} belongs to dockerd, and has none of Essaim's files. ${advice}`]
}

const FOR_LOGS =
  'To collect logs, read them through docker.sock, or use the log driver journald, syslog, gelf or fluentd'

function findAdvice(path: string): string | undefined {
  if (path.startsWith(`${DOCKER_VOLUMES}/`)) return 'To use a volume of Essaim, mount it by its name'
  if (`${path}/`.startsWith('/var/lib/docker/containers/')) return FOR_LOGS
  if (!isDockerState(path)) return undefined
  return `${FOR_LOGS}. For volumes, mount ${DOCKER_VOLUMES}. For metrics with names, use essaimd's --metrics-addr`
}
