/** Recognises the host directories that tie a service to a node. See docs/design/data-guards.md#host-directories. */
import { isDockerDirectory } from './docker-root.ts'
import { isTimeZonePath } from './harmless-mounts.ts'

/** With the value `shared` on a service, every node has the same files in its host directories. */
export const HOST_DIRECTORIES_LABEL = 'essaim.volume.host-directories'

/** Each node has its own, and a service may use any of them. This includes the sockets of Docker and Essaim. */
const SYSTEM_PATH = /^\/((proc|sys|dev|run|var\/run|(usr\/)?lib\/modules)(\/.*)?|tmp|var\/tmp|var\/log|etc)?\/*$/

/** Returns whether a bind mount's source may hold a service's files. A template differs between nodes on purpose. */
export const mayHoldData = (path: string): boolean =>
  path.startsWith('/') &&
  !path.includes('{{') &&
  !SYSTEM_PATH.test(path) &&
  !isTimeZonePath(path) &&
  !isDockerDirectory(path)
