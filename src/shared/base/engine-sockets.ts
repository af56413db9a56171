/** The paths at which a machine serves the Engine API. */
import { resolvePath } from './clean-path.ts'

/** As in deploy/systemd/essaimd.socket. */
export const ESSAIM_SOCKET = '/run/essaim.sock'

export const isDockerSocket = (path: string): boolean => /^(\/var)?\/run\/docker\.sock$/.test(path)

/** Returns whether a host path is Essaim's socket, a directory around it, or part of its directory of other sockets. */
export function containsEssaimSocket(path: string): boolean {
  // `/var/run` is a link to `/run`.
  const real = resolvePath('/', path).replace(/^\/var\/run(?=\/|$)/, '/run')
  return ['/', '/run', ESSAIM_SOCKET].includes(real) || `${real}/`.startsWith('/run/essaim/')
}
