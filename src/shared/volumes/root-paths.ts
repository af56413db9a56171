/** Recognises the host paths through which a container can become root on its node. */
import { resolvePath } from '../base/clean-path.ts'
import { isTimeZonePath } from './harmless-mounts.ts'

/** These hold the system's programs, settings, devices and sockets, or those of container engines. */
const SYSTEM_TREE =
  /^\/(bin|boot|dev|etc|lib\w*|nix|proc|run|sbin|snap|sys|usr|var\/(backups|lock|run|spool)|var\/lib\/(apt|cloud|containerd|containers|docker|dpkg|essaim|kubelet|rpm|snapd|sudo|systemd))(\/|$)/
/** Essaim installs the packages in these as root, or runs their scripts. docs/guides/https.md suggests the last one. */
const CODE_TREE = /^\/(var\/lib\/essaim-packages|var\/cache\/(apt|debconf|essaim-setup)|opt\/acme\.sh)(\/|$)/
/** These contain a system tree, or files that root or another user of the node runs. Paths below them may be safe. */
const SHARED_DIRECTORY = /^\/(|home(\/[^/]+)?|opt|root|tmp|var(\/(cache|lib|log|tmp))?)$/
/** Such as `~/.ssh`, and the sockets of daemons. */
const PRIVATE_FILE = /^\/(root|home\/[^/]+)\/\.|\.sock(et)?$/

/**
 * Knows only the usual layout of Linux. The leader checks a path as it is written, and the node checks the real one.
 * @param ownRoots the directories of the node's essaimd, and the programs that it runs
 */
export function amountsToRoot(path: string, isReadOnly: boolean, ownRoots: readonly string[] = []): boolean {
  if (isReadOnly && isTimeZonePath(path)) return false
  const clean = resolvePath('/', path)
  if (ownRoots.some((root) => pathsOverlap(clean, root))) return true
  return [SYSTEM_TREE, CODE_TREE, SHARED_DIRECTORY, PRIVATE_FILE].some((pattern) => pattern.test(clean))
}

/** Returns whether two absolute paths are the same, or one contains the other. */
export function pathsOverlap(a: string, b: string): boolean {
  const first = withFinalSlash(a)
  const second = withFinalSlash(b)
  return first.startsWith(second) || second.startsWith(first)
}

const withFinalSlash = (path: string): string => resolvePath('/', path).replace(/\/?$/, '/')
