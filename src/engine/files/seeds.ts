/** Gives a volume that stands for a directory of a project its files and its owner, before a task's first start. */
import { posix } from 'node:path'
import type { Rootfs, SnapshotService } from '../../runtime/layers/contract.ts'
import { resolveUser } from '../../runtime/spec/index.ts'
import { readAccounts, statInRoot, withRoot, type Owner } from '../../runtime/tree/index.ts'
import { ownerInside } from '../../runtime/userns/subordinate-ids.ts'
import type { VolumeService } from '../../runtime/volume/contract.ts'
import { readCopyAttributes } from '../../runtime/volume/seed-copy.ts'
import type { CopyAttributes } from '../../shared/api-types/copies.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { Container } from '../container.ts'
import type { MountRecord } from '../record.ts'
import { chooseOwners, leadsOutside, type ContainerMapping } from '../user-namespaces.ts'
import { withMountedImage } from './image-mounts.ts'

interface SeedContext {
  readonly volumes: VolumeService
  readonly snapshots: SnapshotService
  /** The mounted root file system of the container. */
  readonly rootfs: Rootfs
  readonly mapping: ContainerMapping
}

/**
 * As with a bind mount, the volume does not get the files of the task's own image.
 *
 * @throws invalid-argument `bad-seed`, `no-such-user`, `id-not-mapped`; internal `copy-up-failed`
 */
export async function applySeed(
  context: SeedContext,
  container: Container,
  { name, seed = {}, subpath, rw, destination }: MountRecord & { readonly name: string },
): Promise<void> {
  // A later start may follow a newer task of another service, whose files must stay.
  if (container.progress.startedNs !== '') return
  const { volumes, snapshots, mapping } = context
  const { image = '', imageId, copyImageId } = seed
  const containerId = container.id
  const { Driver, Options } = volumes.inspect(name)
  // The files would get owners of the host.
  if (leadsOutside(Driver, Options)) {
    if (imageId === undefined && copyImageId === undefined) return
    throw invalidArgument('bad-seed', `volume ${name} has a device or a plugin, so it cannot get files of the project`)
  }

  const copy = copyImageId === undefined ? undefined : await copyFiles(context, container, name, copyImageId)
  const writer = rw ? chooseWriter(context, container, destination, copy) : undefined
  // Refuses an id that the user namespace lacks, before files get it.
  if (writer !== undefined) mapping.remapping?.owner(writer)
  const request = { subpath, writer, copy }
  if (imageId === undefined) await volumes.seed(name, request)
  else
    await withMountedImage(snapshots, { containerId, imageId, place: (path) => path }, (directory) =>
      volumes.seed(name, { ...request, source: { image, directory } }),
    )
}

/** Fills the volume if it is empty. Returns the attributes that the files are to get. */
async function copyFiles(
  { volumes, snapshots, mapping }: SeedContext,
  container: Container,
  volume: string,
  imageId: string,
): Promise<CopyAttributes> {
  const owners = chooseOwners(container, mapping.remapping)
  const request = { volume, destination: '/', isReadOnly: true, place: mapping.volume(volume), owners }
  const image = { containerId: container.id, imageId, place: mapping.layers }
  return await withMountedImage(snapshots, image, async (directory) => {
    const attributes = readCopyAttributes(directory) ?? { files: [], isPersonal: true }
    // Refuses unmapped ids first, because a filled volume would not take a corrected copy.
    for (const owner of attributes.files) mapping.remapping?.owner(owner)
    await volumes.copyUp({ ...request, rootfs: directory })
    return attributes
  })
}

/**
 * Returns who gets the files that have no owner of their own. Many servers start as root, and then change to the user
 * who owns their directory in the image.
 */
function chooseWriter(
  context: SeedContext,
  container: Container,
  destination: string,
  copy: CopyAttributes | undefined,
): Owner {
  const user = resolveUser(container.facts.config.User, [], withRoot(context.rootfs.merged, readAccounts))
  const fallbacks = copy?.isPersonal === true ? [findOwnerInImage(context, destination), ...copy.files.slice(0, 1)] : []
  const { uid, gid } = [user, ...fallbacks].find((owner) => owner.uid !== 0) ?? user
  return { uid, gid }
}

/** A path that the image lacks has the owner of the nearest directory above it. */
function findOwnerInImage({ rootfs, mapping: { remapping } }: SeedContext, destination: string): Owner {
  for (let path = posix.resolve('/', destination); path !== '/'; path = posix.dirname(path)) {
    const stats = withRoot(rootfs.merged, (root) => statInRoot(root, path))
    if (stats !== undefined) return remapping ? ownerInside(stats, remapping) : stats
  }
  return { uid: 0, gid: 0 }
}
