/** Prepares the sources of a container's mounts: host folders, volumes, and files of a task in memory. */
import { chmodSync, chownSync, mkdirSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { invalidArgument } from '../../base/errors.ts'
import { detachMount, mountFilesystem } from '../../runtime/container/index.ts'
import type { SnapshotService } from '../../runtime/snapshot/contract.ts'
import type { PlannedMount } from '../../runtime/spec/index.ts'
import type { Remapping } from '../../runtime/userns/index.ts'
import type { VolumeService } from '../../runtime/volume/contract.ts'
import type { Container } from '../container.ts'
import type { MemoryFile } from '../contract.ts'
import type { MountRequest } from '../create/mount-requests.ts'
import type { MountRecord } from '../record.ts'
import { refuseSystemFolder } from '../create/system-folders.ts'
import { withMountedImage } from './image-mounts.ts'
import type { VolumeParts } from './volume-parts.ts'

const MS_NOSUID = 2
const MS_NODEV = 4
const MS_NOEXEC = 8

/** Creates missing volumes, and adds a reference to each. `releaseVolumes` removes the references. */
export async function adoptVolumes(
  volumes: VolumeService,
  containerId: string,
  requests: readonly MountRequest[],
): Promise<readonly MountRecord[]> {
  const records: MountRecord[] = []
  try {
    for (const requested of requests) records.push(await adoptVolume(volumes, containerId, requested))
    return records
  } catch (error) {
    await abandonVolumes(volumes, containerId, records)
    throw error
  }
}

/** Releases the volumes of a container whose creation failed, and removes those that were created for it alone. */
export async function abandonVolumes(
  volumes: VolumeService,
  containerId: string,
  mounts: readonly MountRecord[],
): Promise<void> {
  releaseVolumes(volumes, containerId, mounts)
  for (const mount of mounts) {
    // A volume that another container uses by now is kept.
    if (mount.anonymous && mount.name !== undefined)
      await volumes.remove(mount.name, { force: true }).catch(() => undefined)
  }
}

async function adoptVolume(volumes: VolumeService, containerId: string, requested: MountRequest): Promise<MountRecord> {
  const { createSource, driverOptions, labels, ...record } = requested
  if (requested.kind === 'bind') checkBindSource(requested.source, createSource ?? false)
  if (requested.kind !== 'volume') return record
  const request = {
    ...(requested.name === undefined ? {} : { Name: requested.name }),
    ...(requested.driver === undefined ? {} : { Driver: requested.driver }),
    ...(driverOptions ? { DriverOpts: driverOptions } : {}),
    ...(labels ? { Labels: labels } : {}),
  }
  const volume = await volumes.create(request, containerId)
  return { ...record, name: volume.Name, driver: volume.Driver, source: volume.Mountpoint }
}

function checkBindSource(source: string, create: boolean): void {
  if (statSync(source, { throwIfNoEntry: false }) !== undefined) return
  if (!create)
    throw invalidArgument(
      'bad-mount',
      `invalid mount config for type "bind": bind source path does not exist: ${source}`,
    )
}

export function releaseVolumes(volumes: VolumeService, containerId: string, mounts: readonly MountRecord[]): void {
  for (const mount of mounts) if (mount.name !== undefined) volumes.unrefer(mount.name, containerId)
}

interface MountContext {
  /** The mounted root file system of the container. */
  readonly rootfs: string
  readonly remapping: Remapping | undefined
  readonly parts: VolumeParts
  readonly snapshots: SnapshotService
}

/** Mounts the volumes, and copies the image's files into empty ones. */
export async function mountSources(
  volumes: VolumeService,
  container: Container,
  context: MountContext,
): Promise<readonly PlannedMount[]> {
  const { remapping } = context
  const sources = new Map<string, string>()
  const planned: PlannedMount[] = []
  for (const mount of container.mounts) {
    // The bind mounts of temporary containers are chosen and filled by a Dockerfile.
    const isForeign = mount.kind === 'bind' ? container.facts.temporary === true : mount.kind !== 'tmpfs'
    if (isForeign) refuseSystemFolder(context.rootfs, mount.destination)
    const source = await sourceOf(volumes, container.id, mount, context)
    sources.set(mount.destination, mount.subpath === undefined ? source : mount.source)
    planned.push({
      kind: mount.kind,
      source: remapping?.mapped(source) ?? source,
      destination: mount.destination,
      readOnly: !mount.rw,
      ...(mount.propagation ? { propagation: mount.propagation } : {}),
      ...(mount.nonRecursive ? { nonRecursive: true } : {}),
      // A file has nothing mounted below it, and crun refuses the recursive option for it.
      ...(mount.readOnlyNonRecursive || !isFolder(source) ? { readOnlyNonRecursive: true } : {}),
      ...(mount.options ? { options: mount.options } : {}),
    })
  }
  container.sources = sources
  return planned
}

function isFolder(path: string): boolean {
  return path !== '' && (statSync(path, { throwIfNoEntry: false })?.isDirectory() ?? false)
}

async function sourceOf(
  volumes: VolumeService,
  containerId: string,
  mount: MountRecord,
  { rootfs, remapping, parts, snapshots }: MountContext,
): Promise<string> {
  if (mount.kind === 'tmpfs') return ''
  const place = (path: string): string => remapping?.mapped(path) ?? path
  if (mount.imageId !== undefined) {
    const image = { containerId, imageId: mount.imageId, place }
    return await withMountedImage(snapshots, image, (folder) => parts.mount(folder, mount.subpath ?? '.'))
  }
  if (mount.kind === 'bind' || mount.name === undefined) {
    if (statSync(mount.source, { throwIfNoEntry: false }) === undefined) {
      mkdirSync(mount.source, { recursive: true, mode: 0o755 })
      if (remapping) chownSync(mount.source, remapping.uids.first, remapping.gids.first)
    }
    return mount.source
  }
  const path = await volumes.mount(mount.name, containerId)
  if (!mount.noCopy)
    await volumes.copyUp({
      volume: mount.name,
      subpath: mount.subpath,
      rootfs,
      destination: mount.destination,
      ...(remapping && { place }),
    })
  return mount.subpath === undefined ? path : parts.mount(place(path), mount.subpath)
}

export async function unmountSources(volumes: VolumeService, container: Container): Promise<void> {
  container.sources = new Map()
  for (const mount of container.mounts) if (mount.name !== undefined) await volumes.unmount(mount.name, container.id)
}

/** Mounts a file system in memory that is never swapped out: tmpfs with `noswap` (Linux 6.4), otherwise ramfs. */
export function mountMemory(folder: string): void {
  mkdirSync(folder, { recursive: true, mode: 0o700 })
  try {
    mountFilesystem('tmpfs', folder, 'tmpfs', MS_NOSUID | MS_NODEV | MS_NOEXEC, 'mode=0711,noswap')
  } catch {
    mountFilesystem('ramfs', folder, 'ramfs', MS_NOSUID | MS_NODEV | MS_NOEXEC, 'mode=0711')
  }
}

/** Mounts the secrets and configs of a task. Each is a file in memory, bound at its target. */
export function memoryMounts(
  folder: string,
  files: readonly MemoryFile[],
  remapping: Remapping | undefined,
): readonly PlannedMount[] {
  if (files.length === 0) return []
  detachMount(folder)
  mountMemory(folder)
  return files.map((file, index) => {
    const source = join(folder, String(index))
    writeFileSync(source, file.data, { mode: 0o600 })
    const { uid, gid } = remapping?.owner(file) ?? file
    chownSync(source, uid, gid)
    // Set the mode last. A change of the owner clears some bits, and `chmod` ignores the umask.
    chmodSync(source, file.mode & 0o7777)
    return { kind: 'file', source, destination: file.target, readOnly: true, readOnlyNonRecursive: true }
  })
}

/** Mounts a /dev/shm on the host that other containers can join. */
export function mountShm(folder: string, bytes: number): string {
  mkdirSync(folder, { recursive: true })
  detachMount(folder)
  mountFilesystem('shm', folder, 'tmpfs', MS_NOSUID | MS_NODEV | MS_NOEXEC, `mode=1777,size=${bytes}`)
  return folder
}
