/**
 * Decides whether a mount of dockerd's volume directory gets Essaim's, as Portainer's agent needs.
 *
 * The node decides, because only it knows its data root and whether it has dockerd. A link in /var/lib/docker would be
 * simpler, but people clean that directory with `rm -rf`, which can follow the link and delete all volumes.
 */
import { realpathSync } from 'node:fs'
import { mayHang, runFileJob } from '../../runtime/file-jobs/index.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { containsEssaimSocket, ESSAIM_SOCKET, isDockerSocket } from '../../shared/base/engine-sockets.ts'
import { systemErrorCode } from '../../shared/base/errors.ts'
import { DOCKER_VOLUMES, isDockerVolumes } from '../../shared/volumes/docker-root.ts'

/**
 * Only an admin can ask for this mount: no grant covers it, and `findHostSource` refuses the data root to a deployer.
 * @param sources of the container's bind mounts
 */
export async function getsEssaimVolumes(sources: readonly string[], clock: Clock): Promise<boolean> {
  if (!sources.some(isDockerVolumes)) return false
  // A tool looks for the volumes that its socket lists. With Essaim's socket, it could mount them anyway.
  if (sources.includes(ESSAIM_SOCKET)) return true
  if (!servesDockerSocket()) return false
  if (sources.some((source) => isDockerSocket(source) || containsEssaimSocket(source))) return true
  // Any other container may be meant to copy or delete the volumes that a removed dockerd has left.
  const kind = await runFileJob('kindOf', DOCKER_VOLUMES, { mayHang: mayHang(DOCKER_VOLUMES), clock })
  return kind === 'missing'
}

/** Returns whether Essaim stands in for Docker on this machine, as with the package essaim-docker. */
function servesDockerSocket(): boolean {
  try {
    // The JavaScript version of this function can stop early at a link to a socket.
    return realpathSync.native('/run/docker.sock') === realpathSync.native(ESSAIM_SOCKET)
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT') return false
    throw error
  }
}
