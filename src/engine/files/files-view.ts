/** Opens a container's files for `docker cp`, as the container sees them. This also works while it is stopped. */
import { closeSync, openSync, readlinkSync, statSync } from 'node:fs'
import { posix } from 'node:path'
import { conflict, messageOf } from '../../base/errors.ts'
import { OPEN_FOLDER } from '../../runtime/tree/index.ts'
import type { Container } from '../container.ts'
import { placeOf, type EngineContext } from '../context.ts'
import { withMountedImage } from './image-mounts.ts'
import type { MountRecord } from '../record.ts'
import { openRunningRoot } from './running-root.ts'
import { openPart } from './volume-parts.ts'
import { unmountSources } from './volumes.ts'

export interface FilesView {
  /** The root file system, volume or bound folder that contains the path. */
  readonly rootFd: number
  /** Where this root is mounted in the container. */
  readonly base: string
  /** The path below this root. */
  readonly path: string
  /** False if the container has it mounted read-only. */
  readonly writable: boolean
  release(): void
}

/**
 * Opens the part of a container's files that contains the path. Volumes and bound folders are also found if the
 * container is stopped. The caller must release the view.
 * @throws conflict `container-removing`
 */
export function openView(context: EngineContext, container: Container, path: string): Promise<FilesView> {
  // Use the queue, because the start and the end of a container also mount and unmount these files.
  return container.queue.run(async () => {
    if (container.removing)
      throw conflict('container-removing', 'container is marked for removal and its files cannot be reached')
    const clean = posix.join('/', path)
    const mount = [...container.mounts]
      .sort((left, right) => right.destination.length - left.destination.length)
      .find((each) => clean === each.destination || clean.startsWith(`${each.destination}/`))
    const writable = mount ? mount.rw : !container.facts.hostConfig.ReadonlyRootfs
    if (container.running) {
      const rootFd = openRunningRoot(container)
      return { rootFd, base: '/', path: clean, writable, release: () => closeSync(rootFd) }
    }
    if (mount === undefined || mount.kind === 'tmpfs') {
      const opened = await openStopped(context, container, () => openRootfs(context, container))
      return { ...opened, base: '/', path: clean, writable }
    }
    const opened = await openStopped(context, container, () => openSource(context, container, mount))
    const below = posix.join('/', clean.slice(mount.destination.length))
    return { ...opened, base: mount.destination, path: below, writable }
  })
}

/** Returns the path of an open file in the container, for messages. The file may be moved at any time. */
export function pathInContainer({ rootFd, base }: FilesView, fd: number): string {
  const [root, path] = [rootFd, fd].map((each) => readlinkSync(`/proc/self/fd/${each}`)) as [string, string]
  return posix.join(base, posix.relative(root, path))
}

/** Mounts what is needed. It stays mounted until the last view of the container is released. */
async function openStopped(
  context: EngineContext,
  container: Container,
  open: () => Promise<number>,
): Promise<Pick<FilesView, 'rootFd' | 'release'>> {
  container.views += 1
  try {
    const rootFd = await open()
    return {
      rootFd,
      release: () => {
        closeSync(rootFd)
        leave(context, container)
      },
    }
  } catch (error) {
    leave(context, container)
    throw error
  }
}

function leave({ options }: EngineContext, container: Container): void {
  container.views -= 1
  void container.queue
    .run(async () => {
      if (container.views > 0 || container.running) return
      options.snapshots.unmountRootfs(container.id)
      await unmountSources(options.volumes, container)
    })
    .catch((error: unknown) =>
      options.logger.warn(
        { container: container.id, reason: messageOf(error) },
        "cannot unmount the container's files after a copy",
      ),
    )
}

async function openRootfs(context: EngineContext, container: Container): Promise<number> {
  const { snapshots } = context.options
  const rootfs = await snapshots.prepareRootfs(container.id, container.facts.imageId)
  snapshots.mountRootfs(rootfs, placeOf(context, container))
  return openSync(rootfs.merged, OPEN_FOLDER)
}

async function openSource(
  context: EngineContext,
  container: Container,
  { name, source, subpath, destination, noCopy, imageId }: MountRecord,
): Promise<number> {
  if (imageId !== undefined) {
    const image = { containerId: container.id, imageId, place: placeOf(context, container) }
    return await withMountedImage(context.options.snapshots, image, (folder) => openPart(folder, subpath ?? '.'))
  }
  if (name === undefined) {
    if (statSync(source, { throwIfNoEntry: false })?.isFile())
      throw conflict('file-mount', `${destination} is a file of the host: copy ${source} there, or start the container`)
    return openSync(source, OPEN_FOLDER)
  }
  const { snapshots, volumes } = context.options
  const place = placeOf(context, container)
  const volume = place(await volumes.mount(name, container.id))
  // Docker fills a new volume with the image's files when it creates the container. Here that happens at the first use.
  if (container.progress.startedNs === '' && !noCopy && subpath === undefined) {
    const rootfs = await snapshots.prepareRootfs(container.id, container.facts.imageId)
    snapshots.mountRootfs(rootfs, place)
    await volumes.copyUp({ volume: name, rootfs: rootfs.merged, destination, place })
  }
  return subpath === undefined ? openSync(volume, OPEN_FOLDER) : openPart(volume, subpath)
}
