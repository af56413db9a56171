/** Finds a container's files for `docker cp`, as the container sees them. This also works while it is stopped. */
import { openSync } from 'node:fs'
import { posix } from 'node:path'
import { conflict, messageOf } from '../../shared/base/errors.ts'
import { newLocalId } from '../../shared/base/ids.ts'
import { mayHang, type FilesView, type LinkRules, type TreeMount } from '../../runtime/file-jobs/index.ts'
import type { Rootfs } from '../../runtime/layers/contract.ts'
import { ALL_CAPABILITIES, planCapabilities } from '../../runtime/spec/index.ts'
import {
  closeLater,
  OPEN_DIRECTORY,
  RESOLVE_BENEATH,
  RESOLVE_NO_SYMLINKS,
  sharedPathOf,
} from '../../runtime/tree/index.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'
import { chooseOwners, openMapping, type ContainerMapping } from '../user-namespaces.ts'
import { findHostSource } from './host-sources.ts'
import { withMountedImage } from './image-mounts.ts'
import type { MountRecord } from '../record.ts'
import { RunningRoot } from './running-root.ts'
import { VolumeParts } from './volume-parts.ts'
import { fillsVolume, sourceOf, unmountSources, type MountSourceContext } from './volumes.ts'

export interface HeldView extends Disposable {
  readonly view: FilesView
  readonly mayHang: boolean
  /** False if the path is read-only in the container. */
  readonly writable: boolean
  readonly linkRules: LinkRules | undefined
  /** Aborts when the container ends, or is removed. */
  readonly signal: AbortSignal
}

/**
 * Mounts all of a container's files, until the result is disposed.
 * @throws conflict `container-removing`; for a stopped container, the errors that its mounts would cause at a start
 */
export function holdView(context: EngineContext, container: Container, path: string): Promise<HeldView> {
  return hold(context, container, path, mountWhole)
}

/**
 * Like `holdView`, but of a stopped container it mounts only the root file system or the one mount that the path's text
 * names. The other volumes need not be available. Never use this for a copy, which would miss them.
 * @throws conflict `container-removing`
 */
export function holdPart(context: EngineContext, container: Container, path: string): Promise<HeldView> {
  return hold(context, container, path, mountPart)
}

function hold(
  context: EngineContext,
  container: Container,
  path: string,
  mountStopped: typeof mountWhole,
): Promise<HeldView> {
  // Use the queue, because the start and the end of a container also mount and unmount these files.
  return container.queue.run(async () => {
    if (container.removing)
      throw conflict('container-removing', 'container is marked for removal and its files cannot be reached')
    const clean = posix.join('/', path)
    const mount = [...container.mounts]
      .sort((left, right) => right.destination.length - left.destination.length)
      .find((each) => clean === each.destination || clean.startsWith(`${each.destination}/`))
    const writable = mount ? mount.rw : !container.facts.hostConfig.ReadonlyRootfs
    using acquired = new DisposableStack()
    const copy = container.copies.open()
    // The last descriptor of a mount frees its files, which can take long or hang. So it is closed on another thread.
    const descriptors: number[] = []
    acquired.defer(() => void Promise.all(descriptors.map(closeLater)).then(copy.close))
    const keep = (fd: number): string => {
      descriptors.push(fd)
      return sharedPathOf(fd)
    }
    const found = container.running
      ? runningView(container, clean, keep)
      : await mountStopped(context, container, { mount, path: clean, keep }, acquired)
    const linkRules = linkRulesOf(container)
    const held = acquired.move()
    return { ...found, writable, linkRules, signal: copy.signal, [Symbol.dispose]: () => held.dispose() }
  })
}

function hasCapability({ facts: { hostConfig } }: Container, capability: string): boolean {
  const requested = { privileged: hostConfig.Privileged, add: hostConfig.CapAdd ?? [], drop: hostConfig.CapDrop ?? [] }
  return planCapabilities(requested, ALL_CAPABILITIES).includes(capability)
}

function linkRulesOf(container: Container): LinkRules | undefined {
  const { mounts } = container
  if (!mounts.some(({ kind }) => kind === 'bind' || kind === 'volume')) return undefined
  return { rootOverrides: hasCapability(container, 'CAP_DAC_OVERRIDE') }
}

type Found = Pick<HeldView, 'view' | 'mayHang'>

/**
 * Keeps a descriptor open for the view. Returns its path in /proc, which still works after the directory is unmounted.
 */
type Keep = (fd: number) => string

function runningView(container: Container, path: string, keep: Keep): Found {
  using running = new RunningRoot(container)
  // Such a container can make mounts that a copy would leave out. It can reach the host's devices anyway.
  const mayMount = hasCapability(container, 'CAP_SYS_ADMIN')
  const root = keep(mayMount ? openSync(running.path, OPEN_DIRECTORY) : running.openInert())
  return { view: { root, isOfProcess: true, base: '/', path }, mayHang: running.mayHang() }
}

interface ViewRequest {
  /** The innermost mount whose destination the path starts with. */
  readonly mount: MountRecord | undefined
  readonly path: string
  readonly keep: Keep
}

async function mountWhole(
  context: EngineContext,
  container: Container,
  { path, keep }: ViewRequest,
  acquired: DisposableStack,
): Promise<Found> {
  retainMounts(context, container, acquired)
  const { volumes, snapshots, clock } = context.options
  const rootfs = await mountRootfs(context, container)
  const view = { root: keep(openSync(rootfs.merged, OPEN_DIRECTORY)), base: '/', path }
  // As in Docker, a stopped container has no tmpfs.
  const records = container.mounts.filter(({ kind }) => kind !== 'tmpfs')
  if (records.length === 0) return { view, mayHang: false }
  const mapping = acquired.use(await openMapping(context, container))
  const mountContext: MountSourceContext = {
    rootfs,
    mapping,
    snapshots,
    clock,
    // Other copies and a start may have their own parts at the same time.
    parts: acquired.use(new VolumeParts(context.options, newLocalId())),
    findHostSource: (source, mount) => findHostSource(context, container, source, mount),
    skipsSeeds: true,
  }
  const mounts: TreeMount[] = []
  for (const record of records) {
    const { destination, rw, nonRecursive } = record
    const { source } = await sourceOf(volumes, container, record, mountContext)
    const mayCreateMountPoint = !isInUnseededVolume(container, destination)
    mounts.push({ source, destination, isReadOnly: !rw, isRecursive: nonRecursive !== true, mayCreateMountPoint })
  }
  const tree = {
    rootfs: rootfs.merged,
    isRootfsReadOnly: container.facts.hostConfig.ReadonlyRootfs,
    remappedRoot: mapping.remapping?.owner({ uid: 0, gid: 0 }),
    mounts,
  }
  return { view: { ...view, tree }, mayHang: mounts.some(({ source }) => mayHang(source)) }
}

/** A volume that may still wait for a project's files must stay empty, or it would never get them. */
function isInUnseededVolume({ mounts, progress }: Container, path: string): boolean {
  if (progress.startedNs !== '') return false
  return mounts.some(({ seed, destination }) => seed?.copyImageId !== undefined && path.startsWith(`${destination}/`))
}

async function mountPart(
  context: EngineContext,
  container: Container,
  { mount, path, keep }: ViewRequest,
  acquired: DisposableStack,
): Promise<Found> {
  retainMounts(context, container, acquired)
  const open = (directory: string): string => keep(openSync(directory, OPEN_DIRECTORY))
  if (mount === undefined || mount.kind === 'tmpfs') {
    const { merged } = await mountRootfs(context, container)
    return { view: { root: open(merged), base: '/', path }, mayHang: false }
  }
  const { imageId, subpath, destination: base } = mount
  const part = { subpath, resolve: RESOLVE_BENEATH, base, path: posix.join('/', path.slice(base.length)) }
  const mapping = acquired.use(await openMapping(context, container))
  if (imageId !== undefined) {
    const image = { containerId: container.id, imageId, place: mapping.layers }
    return { view: { ...part, root: await withMountedImage(context.options.snapshots, image, open) }, mayHang: false }
  }
  const root = await mountSource(context, container, mount, mapping)
  const found = mount.kind === 'bind' ? await findHostSource(context, container, root, mount) : undefined
  const exposed = found?.part
  const directory = exposed ? { root: exposed.root, subpath: exposed.path, resolve: RESOLVE_NO_SYMLINKS } : { root }
  return { view: { ...part, ...directory }, mayHang: mayHang(root) }
}

/** Keeps the files of a stopped container mounted until its last view is released. */
function retainMounts(context: EngineContext, container: Container, acquired: DisposableStack): void {
  container.views += 1
  acquired.defer(() => releaseView(context, container))
}

function releaseView({ options }: EngineContext, container: Container): void {
  container.views -= 1
  void container.queue
    .run(async () => {
      if (container.views > 0 || container.running) return
      await options.snapshots.unmountRootfs(container.id)
      await unmountSources(options.volumes, container)
    })
    .catch((error: unknown) =>
      options.logger.warn(
        { container: container.id, reason: messageOf(error) },
        "cannot unmount the container's files after a copy",
      ),
    )
}

async function mountRootfs(context: EngineContext, container: Container): Promise<Rootfs> {
  const { snapshots } = context.options
  const rootfs = await snapshots.prepareRootfs(container.id, container.facts.imageId)
  using mapping = await openMapping(context, container)
  snapshots.mountRootfs(rootfs, mapping.layers)
  return rootfs
}

async function mountSource(
  context: EngineContext,
  container: Container,
  mount: MountRecord,
  mapping: ContainerMapping,
): Promise<string> {
  const { name, source, subpath, destination } = mount
  if (name === undefined) return source
  const { volumes } = context.options
  const place = mapping.volume(name)
  const volume = place(
    await volumes.mount(name, container.id, (device) => findHostSource(context, container, device, mount)),
  )
  const rootfs = await mountRootfs(context, container)
  // Docker fills a new volume with the image's files when it creates the container. Here that happens at the first use.
  if (fillsVolume(container, mount, rootfs) && subpath === undefined)
    await volumes.copyUp({
      volume: name,
      rootfs: rootfs.merged,
      destination,
      place,
      owners: chooseOwners(container, mapping.remapping),
      isReadOnly: !mount.rw,
    })
  return volume
}
