/**
 * Mounts the files of images without a container, to read them or to create another layer.
 *
 * The mounts are in the layer store's directory for unfinished work. After a crash, the next start unmounts and deletes
 * them. They are not synced: a layer that is made from one is protected by its blob (layer-store.ts).
 */
import { chmod, chown, lstat, mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import type { ChangedDirectory, MapDirectory } from '../layers/contract.ts'
import { mountOverlay, unmountOverlay } from '../layers/overlay-mount.ts'
import type { ImageStore } from './image-store.ts'

export interface ImageTree {
  readonly directory: string
  /** Unmounts the tree and returns its changes, to make a layer of them. */
  changes(): ChangedDirectory
  /** Unmounts and deletes the tree. It can be called twice. */
  close(): void
}

const SAME_PATH: MapDirectory = (path) => path

/**
 * Mounts the files of an image.
 *
 * @param imageId id of the image; '' for an empty tree
 * @param place converts a host path to the path with remapped file owners
 * @throws not-found `no-such-image`; failed-precondition `overlay-mount-failed`
 */
export async function openImageTree(
  store: ImageStore,
  imageId: string,
  writable: boolean,
  place = SAME_PATH,
): Promise<ImageTree> {
  return await openLayers(store, imageId === '' ? [] : store.need(imageId).chainIds, writable, place)
}

/** Mounts layers, given lowest first. They can be the upper part of an image. */
export async function openLayers(
  store: ImageStore,
  chainIds: readonly string[],
  writable: boolean,
  place = SAME_PATH,
): Promise<ImageTree> {
  const lease = store.lease()
  for (const chainId of chainIds) lease.chain(chainId)
  try {
    await store.unpackPacked(chainIds)
    return await openTree(
      store,
      chainIds.map((chainId) => `l/${store.layers.need(chainId).link}`).reverse(),
      writable,
      place,
      () => lease.release(),
    )
  } catch (error) {
    lease.release()
    throw error
  }
}

/** Mounts directories as one tree, topmost first. Writes are stored separately from the directories. */
export async function openTree(
  store: ImageStore,
  lower: readonly string[],
  writable: boolean,
  place = SAME_PATH,
  onClosed: () => void = () => undefined,
): Promise<ImageTree> {
  const { layers } = store
  const scratch = await layers.scratchDirectory()
  const [upper, work, directory, empty] = ['upper', 'work', 'merged', 'empty'].map((name) => join(scratch, name)) as [
    string,
    string,
    string,
    string,
  ]
  for (const each of [upper, work, directory, empty]) await mkdir(each, { mode: 0o755 })
  try {
    const base = place(layers.root)
    // Layers have relative paths, and no attributes for the root.
    if (lower[0]?.startsWith('/') === true) await copyAccess(place(lower[0]), place(upper))
    // The kernel needs at least one lower directory, and two for a read-only mount.
    const all = [...lower, upper, empty]
      .filter((each) => !writable || each !== upper)
      .map((each) => (each.startsWith('/') ? place(each) : each))
    mountOverlay({
      lower: all,
      base,
      ...(writable ? { writable: { upper: place(upper), work: place(work), isVolatile: true } } : {}),
      target: directory,
    })
  } catch (error) {
    layers.moveAway(scratch)
    throw error
  }
  let open = true
  return {
    directory,
    changes: () => {
      unmountOverlay(directory)
      return { upperDir: upper }
    },
    close: () => {
      if (!open) return
      open = false
      unmountOverlay(directory)
      layers.moveAway(scratch)
      onClosed()
    },
  }
}

/** The root of a mount has the owner and mode of its upper directory. */
async function copyAccess(from: string, to: string): Promise<void> {
  const { uid, gid, mode } = await lstat(from)
  await chown(to, uid, gid)
  await chmod(to, mode & 0o7777)
}
