/** Prepares the sources of a container's mounts: host directories, volumes, and files of a task in memory. */
import { chmodSync, chownSync, mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Volume } from '../../shared/api-types/volumes.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { invalidArgument, permissionDenied, systemErrorCode } from '../../shared/base/errors.ts'
import { OWNER_LABEL, ownerOf } from '../../shared/base/stack-labels.ts'
import { detachMount, mountFilesystem } from '../../runtime/container/index.ts'
import { isWithin, mayHang, runFileJob, type BindSource } from '../../runtime/file-jobs/index.ts'
import type { SnapshotService } from '../../runtime/layers/contract.ts'
import type { PlannedMount } from '../../runtime/spec/index.ts'
import { RESOLVE_BENEATH, RESOLVE_NO_SYMLINKS } from '../../runtime/tree/index.ts'
import type { Remapping } from '../../runtime/userns/index.ts'
import type { VolumeDeclaration, VolumeService } from '../../runtime/volume/contract.ts'
import type { Container } from '../container.ts'
import type { MemoryFile } from '../contract.ts'
import { requiresSource, type MountRequest } from '../create/mount-requests.ts'
import type { MountRecord } from '../record.ts'
import { refuseSystemDirectory } from '../create/system-directories.ts'
import { chooseOwners, leadsOutside, type ContainerMapping } from '../user-namespaces.ts'
import { hasGrantedMounts, noteWritable } from './host-sources.ts'
import { statImageDirectory } from './image-directories.ts'
import { withMountedImage } from './image-mounts.ts'
import type { VolumeParts } from './volume-parts.ts'
import type { Rootfs } from '../../runtime/layers/contract.ts'
import { withTmpfsMode } from './tmpfs-mode.ts'
import { applySeed } from './seeds.ts'

const MS_NOSUID = 2
const MS_NODEV = 4
const MS_NOEXEC = 8

/**
 * Creates missing volumes, and adds a reference to each. `releaseVolumes` removes the references.
 * @throws invalid-argument `bad-mount`; permission-denied `foreign-volume`
 */
export async function adoptVolumes(
  { volumes, clock }: { readonly volumes: VolumeService; readonly clock: Clock },
  containerId: string,
  requests: readonly MountRequest[],
): Promise<readonly MountRecord[]> {
  const records: MountRecord[] = []
  try {
    for (const requested of requests) {
      if (requested.kind === 'bind' && !requested.createSource) await requireBindSource(requested.source, clock)
      records.push(await adoptVolume(volumes, containerId, requested))
    }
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
    const { anonymous, name } = mount
    if (anonymous && name !== undefined)
      await bestEffort('remove an anonymous volume', () => volumes.remove(name, { force: true }))
  }
}

async function adoptVolume(volumes: VolumeService, containerId: string, requested: MountRequest): Promise<MountRecord> {
  const { createSource: _, driverOptions, labels, ...record } = requested
  if (requested.kind !== 'volume') return record
  const request = {
    ...(requested.name === undefined ? {} : { Name: requested.name }),
    ...(requested.driver === undefined ? {} : { Driver: requested.driver }),
    ...(driverOptions ? { DriverOpts: driverOptions } : {}),
    ...(labels ? { Labels: labels } : {}),
  }
  const volume = await volumes.create(request, containerId)
  const problem = findOwnerProblem(volume, requested)
  if (problem !== undefined) {
    volumes.unrefer(volume.Name, containerId)
    throw permissionDenied('foreign-volume', `volume ${volume.Name} ${problem}`)
  }
  return { ...record, name: volume.Name, driver: volume.Driver, source: volume.Mountpoint }
}

function findOwnerProblem(volume: Volume, { driver, driverOptions, labels = {} }: MountRequest): string | undefined {
  if (isOfAnotherOwner(volume.Labels ?? {}, labels)) return `exists and does not belong to ${ownerOf(labels)}`
  // Only an admin can have created such a volume, or name its options in a mount. The stack's label is not enough for
  // it.
  return OWNER_LABEL in labels && leadsOutside(volume.Driver, volume.Options) && !leadsOutside(driver, driverOptions)
    ? 'has a device or a plugin; an admin can allow it with "essaim stack grant --volume"'
    : undefined
}

/** A deployer's stack must not find another's volume under a name that it expects to be its own, nor the reverse. */
function isOfAnotherOwner(
  stored: Readonly<Record<string, string>>,
  requested: Readonly<Record<string, string>>,
): boolean {
  const isOfDeployer = OWNER_LABEL in stored || OWNER_LABEL in requested
  return isOfDeployer && ownerOf(requested) !== '' && ownerOf(requested) !== ownerOf(stored)
}

function kindOf(path: string, clock: Clock): Promise<BindSource['kind']> {
  return runFileJob('kindOf', path, { mayHang: mayHang(path), clock })
}

async function requireBindSource(source: string, clock: Clock): Promise<void> {
  if ((await kindOf(source, clock)) === 'missing') throw missingSource(source)
}

function missingSource(source: string): Error {
  return invalidArgument(
    'bad-mount',
    `invalid mount config for type "bind": bind source path does not exist: ${source}`,
  )
}

export function releaseVolumes(volumes: VolumeService, containerId: string, mounts: readonly MountRecord[]): void {
  for (const mount of mounts) if (mount.name !== undefined) volumes.unrefer(mount.name, containerId)
}

export interface MountSourceContext {
  /** The mounted root file system of the container. */
  readonly rootfs: Rootfs
  readonly mapping: ContainerMapping
  readonly parts: VolumeParts
  readonly findHostSource: (source: string, mount: MountRecord) => Promise<BindSource>
  readonly snapshots: SnapshotService
  readonly clock: Clock
  /** Set for a copy. Only a start may write the files of its release into a volume. */
  readonly skipsSeeds?: boolean
}

/**
 * Mounts the volumes, and copies the image's files into empty ones.
 * @throws invalid-argument `bad-mount`
 */
export async function mountSources(
  volumes: VolumeService,
  container: Container,
  context: MountSourceContext,
): Promise<readonly PlannedMount[]> {
  const sources = new Map<string, string>()
  const planned: PlannedMount[] = []
  for (const mount of container.mounts) {
    // Temporary containers run build steps. A Dockerfile decides the destination and content of their bind mounts.
    const isUntrusted = mount.kind === 'bind' ? container.facts.temporary === true : mount.kind !== 'tmpfs'
    if (isUntrusted) refuseSystemDirectory(context.rootfs.merged, mount.destination)
    const { source, isDirectory, unmapped = source } = await sourceOf(volumes, container, mount, context)
    sources.set(mount.destination, mount.subpath === undefined && mount.kind !== 'bind' ? unmapped : mount.source)
    planned.push({
      kind: mount.kind,
      source,
      destination: mount.destination,
      readOnly: !mount.rw,
      ...(mount.propagation ? { propagation: mount.propagation } : {}),
      ...(mount.nonRecursive ? { nonRecursive: true } : {}),
      // A file has nothing mounted below it, and crun refuses the recursive option for it.
      ...(mount.readOnlyNonRecursive || !isDirectory ? { readOnlyNonRecursive: true } : {}),
      ...(mount.kind === 'tmpfs' && { options: withTmpfsMode(mount.options ?? [], context.rootfs, mount.destination) }),
    })
  }
  container.sources = sources
  return planned
}

/**
 * Returns whether an empty volume gets the image's files. This happens only before the first start. Later, the
 * container could have replaced those files, and would so write to a volume that it may only read.
 */
export function fillsVolume(container: Container, { noCopy, seed, destination }: MountRecord, rootfs: Rootfs): boolean {
  if (noCopy || seed !== undefined || !container.isPristine) return false
  // `docker cp` may have created the mount point. The volume must not take its owner and mode.
  const hasWorkingDirectory = isWithin(container.facts.config.WorkingDir, destination)
  return hasWorkingDirectory || statImageDirectory(rootfs, destination) !== undefined
}

interface MountSource {
  /** The path for the OCI runtime. It may end with the launch. */
  readonly source: string
  readonly isDirectory: boolean
  /** The lasting path of a whole volume. */
  readonly unmapped?: string
}

/**
 * Prepares the source of one mount, at a path that no container can change.
 * @throws invalid-argument `bad-mount`
 */
export async function sourceOf(
  volumes: VolumeService,
  container: Container,
  mount: MountRecord,
  context: MountSourceContext,
): Promise<MountSource> {
  const { mapping, parts, snapshots, clock } = context
  const rootfs = context.rootfs.merged
  const { name, imageId, subpath, destination } = mount
  const partOf = async (root: string, path: string): Promise<MountSource> => {
    const source = await parts.mount(root, path, { resolve: RESOLVE_BENEATH })
    return { source, isDirectory: (await kindOf(source, clock)) === 'directory' }
  }
  if (mount.kind === 'tmpfs') return { source: '', isDirectory: false }
  if (imageId !== undefined) {
    const image = { containerId: container.id, imageId, place: mapping.layers }
    return await withMountedImage(snapshots, image, (directory) => partOf(directory, subpath ?? '.'))
  }
  if (mount.kind === 'bind' || name === undefined) return await hostSource(container, mount, context)
  const declared = findDeclaration(container, name)
  const device = volumes.optionsFor(name, declared)?.['device']
  // The driver does not look at a block device, or at a volume that another container has mounted.
  if (hasGrantedMounts(container) && device?.startsWith('/')) await context.findHostSource(device, mount)
  const path = await volumes.mount(name, container.id, (source) => context.findHostSource(source, mount), declared)
  // A restore or a move may have replaced the volume since the container was created. Freezes and leases need this.
  volumes.refer(name, container.id)
  if (mount.rw && device?.startsWith('/')) noteWritable(container, device)
  const place = mapping.volume(name)
  const copies = fillsVolume(container, mount, context.rootfs)
  if (mount.seed !== undefined) {
    if (context.skipsSeeds !== true) await applySeed({ ...context, volumes }, container, { ...mount, name })
  } else if (copies || (subpath !== undefined && mount.rw && container.isPristine))
    await volumes.copyUp({
      volume: name,
      subpath,
      rootfs,
      destination,
      copies,
      isReadOnly: !mount.rw,
      place,
      owners: chooseOwners(container, mapping.remapping),
    })
  if (subpath !== undefined) return await partOf(place(path), subpath)
  return { source: place(path), isDirectory: true, unmapped: path }
}

function findDeclaration({ facts }: Container, name: string): VolumeDeclaration {
  const mount = facts.hostConfig.Mounts?.find(({ Type, Source }) => Type === 'volume' && Source === name)
  const { Labels, DriverConfig } = mount?.VolumeOptions ?? {}
  return { ...(Labels && { Labels }), ...(DriverConfig?.Options && { DriverOpts: DriverConfig.Options }) }
}

/**
 * Creates a directory if the path does not exist and the mount allows that.
 * @throws invalid-argument `bad-mount`
 */
async function hostSource(container: Container, mount: MountRecord, context: MountSourceContext): Promise<MountSource> {
  const { mapping, clock, parts } = context
  const { source, propagation } = mount
  const { kind, part } = await context.findHostSource(source, mount)
  if (kind === 'missing') {
    if (requiresSource(container.facts.hostConfig, mount)) throw missingSource(source)
    // A stack's root must own nothing on the host.
    const owner = container.facts.userNamespace === undefined ? mapping.remapping?.owner({ uid: 0, gid: 0 }) : undefined
    const options = { mayHang: mayHang(source), clock }
    await (part
      ? runFileJob('makePart', { ...part, owner }, options)
      : runFileJob('makeDirectory', { path: source, owner }, options))
  }
  const isDirectory = kind !== 'other'
  if (part === undefined) return { source: mapping.bind(source), isDirectory }
  const options = { propagates: /shared|slave/.test(propagation), resolve: RESOLVE_NO_SYMLINKS }
  return { source: await parts.mount(mapping.bind(part.root), part.path, options), isDirectory }
}

export async function unmountSources(volumes: VolumeService, container: Container): Promise<void> {
  container.sources = new Map()
  for (const mount of container.mounts) if (mount.name !== undefined) await volumes.unmount(mount.name, container.id)
}

/** Mounts a file system in memory that is never swapped out: tmpfs with `noswap` (Linux 6.4), otherwise ramfs. */
export function mountMemory(directory: string, flags = MS_NOSUID | MS_NODEV | MS_NOEXEC): void {
  mkdirSync(directory, { recursive: true, mode: 0o700 })
  try {
    mountFilesystem('tmpfs', directory, 'tmpfs', flags, 'mode=0711,noswap')
  } catch (error) {
    if (systemErrorCode(error) !== 'EINVAL') throw error
    mountFilesystem('ramfs', directory, 'ramfs', flags, 'mode=0711')
  }
}

/** Mounts the secrets and configs of a task. Each is a file in memory, bound at its target. */
export function memoryMounts(
  directory: string,
  files: readonly MemoryFile[],
  remapping: Remapping | undefined,
): readonly PlannedMount[] {
  if (files.length === 0) return []
  detachMount(directory)
  // The runtime clears the flags of its read-only binds, so that a config can be a script. In a user namespace it may
  // not.
  mountMemory(directory, remapping ? 0 : undefined)
  return files.map((file, index) => {
    const source = join(directory, String(index))
    writeFileSync(source, file.data, { mode: 0o600 })
    const { uid, gid } = remapping?.owner(file) ?? file
    chownSync(source, uid, gid)
    // Set the mode last. A change of the owner clears some bits, and `chmod` ignores the umask.
    chmodSync(source, file.mode & 0o7777)
    return { kind: 'file', source, destination: file.target, readOnly: true, readOnlyNonRecursive: true }
  })
}

/** Mounts a /dev/shm on the host that other containers can join. */
export function mountShm(directory: string, bytes: number): string {
  mkdirSync(directory, { recursive: true })
  detachMount(directory)
  mountFilesystem('shm', directory, 'tmpfs', MS_NOSUID | MS_NODEV | MS_NOEXEC, `mode=1777,size=${bytes}`)
  return directory
}
