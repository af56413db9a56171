/** Finds a container's files for `docker cp`, as the container sees them. This also works while it is stopped. */
import { openSync } from 'node:fs'
import { posix } from 'node:path'
import { conflict, messageOf } from '../../shared/base/errors.ts'
import { mayHang, type FilesView, type LinkRules } from '../../runtime/file-jobs/index.ts'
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
import { fillsVolume, unmountSources } from './volumes.ts'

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
 * Mounts the part of a container's files that contains the path, until the result is disposed. Volumes and bound
 * directories are also found if the container is stopped.
 * @throws conflict `container-removing`
 */
export function holdView(context: EngineContext, container: Container, path: string): Promise<HeldView> {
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
      : await stoppedView(context, container, { mount, path: clean, keep }, acquired)
    const linkRules = linkRulesOf(container, found.view)
    const held = acquired.move()
    return { ...found, writable, linkRules, signal: copy.signal, [Symbol.dispose]: () => held.dispose() }
  })
}

function hasCapability({ facts: { hostConfig } }: Container, capability: string): boolean {
  const requested = { privileged: hostConfig.Privileged, add: hostConfig.CapAdd ?? [], drop: hostConfig.CapDrop ?? [] }
  return planCapabilities(requested, ALL_CAPABILITIES).includes(capability)
}

function linkRulesOf(container: Container, view: FilesView): LinkRules | undefined {
  const { mounts } = container
  if (!mounts.some(({ kind }) => kind === 'bind' || kind === 'volume')) return undefined
  const inner = mounts.map(({ destination }) => posix.relative(view.base, destination))
  return {
    isRootfs: view.base === '/',
    rootOverrides: hasCapability(container, 'CAP_DAC_OVERRIDE'),
    covered: view.isOfProcess ? [] : inner.map((path) => `/${path}`),
  }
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

/** Mounts what is needed. It stays mounted until the last view of the container is released. */
async function stoppedView(
  context: EngineContext,
  container: Container,
  { mount, path, keep }: { readonly mount: MountRecord | undefined; readonly path: string; readonly keep: Keep },
  acquired: DisposableStack,
): Promise<Found> {
  container.views += 1
  acquired.defer(() => releaseView(context, container))
  const open = (directory: string): string => keep(openSync(directory, OPEN_DIRECTORY))
  if (mount === undefined || mount.kind === 'tmpfs')
    return { view: { root: open(await mountRootfs(context, container)), base: '/', path }, mayHang: false }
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

async function mountRootfs(context: EngineContext, container: Container): Promise<string> {
  const { snapshots } = context.options
  const rootfs = await snapshots.prepareRootfs(container.id, container.facts.imageId)
  using mapping = await openMapping(context, container)
  snapshots.mountRootfs(rootfs, mapping.layers)
  return rootfs.merged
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
  // Docker fills a new volume with the image's files when it creates the container. Here that happens at the first use.
  if (fillsVolume(container, mount) && subpath === undefined)
    await volumes.copyUp({
      volume: name,
      rootfs: await mountRootfs(context, container),
      destination,
      place,
      owners: chooseOwners(container, mapping.remapping),
      isReadOnly: !mount.rw,
    })
  return volume
}
