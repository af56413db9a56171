/**
 * Finds the volume that stands for a writable directory of the project. Nested directories share the volume of the
 * outermost one, but a directory that already has a volume keeps it, and a database gets its own.
 */
import type { Mount } from '../api-types/containers.ts'
import { resolvePath } from '../base/clean-path.ts'
import { DIRECTORY_VOLUME_WORD } from '../base/stack-labels.ts'
import type { Conversion } from './conversion.ts'
import { holdsDatabase } from './directory-files.ts'
import { dirname } from './files.ts'
import { nameOf } from './names.ts'
import { cleanTarget, isEmpty, isInHome, mayBeDirectory, overlap, useVolume } from './project-mounts.ts'
import type { ProjectDirectory, ProjectMount } from './project-mounts.ts'
import { indexBy } from './maps.ts'

export interface DirectoryVolume extends ProjectDirectory {
  /** As under `volumes` of the file: `dir-data-db` for `./data/db`. It is the same on every client. */
  readonly key: string
  /** The volume's name in the cluster. */
  readonly volume: string
}

const WORDS: Readonly<Record<string, string>> = { '..': 'up', '~': 'home' }

const keyOf = (directory: ProjectDirectory): string => `${isInHome(directory) ? '~' : ''}${directory.path}`

/** Returns the keys of the directories that contain this one. */
function listOuterKeys({ path, name }: ProjectDirectory): readonly string[] {
  const outer = { path: dirname(path), name }
  return path === '/' ? [] : [keyOf(outer), ...listOuterKeys(outer)]
}

/** Says whether one of its mounts can write to files of a directory. */
class Writers {
  readonly #written: ReadonlySet<string>
  readonly #aroundWritten: ReadonlySet<string>

  constructor(mounts: readonly ProjectMount[]) {
    const writable = mounts.filter(({ isReadOnly }) => !isReadOnly)
    this.#written = new Set(writable.map(keyOf))
    this.#aroundWritten = new Set(writable.flatMap(listOuterKeys))
  }

  reach(directory: ProjectDirectory): boolean {
    const key = keyOf(directory)
    return this.#aroundWritten.has(key) || [key, ...listOuterKeys(directory)].some((each) => this.#written.has(each))
  }
}

/** Returns the path of the node that a mount stays, because the stack runs with it. */
export function findRunningBind({ running }: Conversion, { path, current }: ProjectMount): string | undefined {
  const mounts = [...running.values()].flatMap((service) => service.mounts)
  if (mounts.some(({ Type, Source }) => Type === 'bind' && Source === path)) return path
  return current?.Type === 'bind' ? current.Source : undefined
}

export class DirectoryVolumes {
  readonly #conversion: Conversion
  readonly #allWriters: Writers
  /** The mounts of directories that may become volumes. */
  readonly #mounts: ReadonlySet<ProjectMount>
  readonly #mountsByName: ReadonlyMap<string, readonly ProjectMount[]>
  /** Those among `#mounts`. */
  readonly #writers: Writers
  readonly #volumes: ReadonlyMap<ProjectMount, DirectoryVolume | undefined>
  readonly #mountsByVolume: ReadonlyMap<string | undefined, readonly ProjectMount[]>
  /** By the keys of the directories that contain them. */
  readonly #innerVolumes: ReadonlyMap<string, readonly DirectoryVolume[]>

  constructor(conversion: Conversion, all: readonly ProjectMount[]) {
    this.#conversion = conversion
    const directories = all.filter(mayBeDirectory)
    this.#allWriters = new Writers(directories)
    // What runs as shipped files stays so, unless the service is to write there.
    const isShipped = ({ current, isReadOnly }: ProjectMount): boolean =>
      current?.Type === 'image' && (isReadOnly || Boolean(current.ImageOptions?.Subpath))
    const mounts = directories.filter(
      (mount) => !(isShipped(mount) && this.mayShip(mount)) && findRunningBind(conversion, mount) === undefined,
    )
    this.#mounts = new Set(mounts)
    this.#mountsByName = Map.groupBy(mounts, ({ name }) => name)
    this.#writers = new Writers(mounts)
    this.#volumes = new Map(all.map((mount) => [mount, this.#choose(mount)]))
    this.#mountsByVolume = Map.groupBy(all, (mount) => this.volumeOf(mount)?.key)
    this.#innerVolumes = indexBy(
      all.flatMap((mount) => this.volumeOf(mount) ?? []),
      listOuterKeys,
    )
  }

  /**
   * Returns false for a directory that must not be shipped, whatever the running specs say. In a delegated stack, that
   * is each directory that the file makes a volume. A shipped directory is sent with the files that git ignores, and a
   * deployer may have written those specs to get them.
   */
  mayShip(mount: ProjectMount): boolean {
    const isDelegated = this.#conversion.file.storedValues !== undefined
    if (!isDelegated || mount.found?.kind !== 'directory') return true
    return !this.#allWriters.reach(mount)
  }

  /** Returns undefined if the mount is no volume. */
  volumeOf(mount: ProjectMount): DirectoryVolume | undefined {
    return this.#volumes.get(mount)
  }

  /** Returns the mounts of the volume. */
  mountsOf({ key }: DirectoryVolume): readonly ProjectMount[] {
    return this.#mountsByVolume.get(key) ?? []
  }

  /** Returns the volumes of directories inside this one. */
  listInner(directory: ProjectDirectory): readonly DirectoryVolume[] {
    const inner = this.#innerVolumes.get(keyOf(directory)) ?? []
    return [...new Map(inner.map((each) => [each.key, each])).values()]
  }

  /** The volume stays after `stack rm`, and after a first release that has failed. */
  exists({ volume }: DirectoryVolume): boolean {
    return this.isMounted(volume) || this.#conversion.volumes.includes(volume)
  }

  isMounted(volume: string): boolean {
    return [...this.#conversion.running.values()].some(({ mounts }) => mounts.some(({ Source }) => Source === volume))
  }

  toVolume({ path, name }: ProjectDirectory): DirectoryVolume {
    const words = name
      .split('/')
      .flatMap((word) => (word === '.' ? [] : Object.hasOwn(WORDS, word) ? WORDS[word] : word))
    const key = [DIRECTORY_VOLUME_WORD, ...words]
      .join('-')
      .replaceAll(/[^\w.-]/gu, (letter) => (letter.codePointAt(0) ?? 0).toString(16))
    return { path, name, key, volume: nameOf('volumes', key, {}, this.#conversion.stack).name }
  }

  #choose(mount: ProjectMount): DirectoryVolume | undefined {
    const { current, found } = mount
    const enclosing = this.#listEnclosing(mount).map((directory) => this.toVolume(directory))
    const [own] = enclosing
    const running = enclosing.find(({ volume }) => current?.Source === volume)
    if (!this.#mounts.has(mount)) return isEmpty(found) || !mount.isReadOnly ? running : undefined
    // A writer that stays a bind mount has the files that this mount lacks. `findProblem` then names their place.
    const writers = isEmpty(found) ? this.#allWriters : this.#writers
    const isShared = writers.reach(mount) || !this.mayShip(mount)
    if (!isShared && !isInHome(mount))
      // Files that are only read must not give way to a volume which somebody else has mounted under their name.
      return isEmpty(found) ? (running ?? (own && this.isMounted(own.volume) ? own : undefined)) : undefined
    const mountsAt = ({ name }: ProjectDirectory) => this.#mountsByName.get(name) ?? []
    const database = enclosing.findIndex((each) => mountsAt(each).some((at) => holdsDatabase(this.#conversion, at)))
    const possible = database < 0 ? enclosing : enclosing.slice(0, database + 1)
    const inUse = enclosing.find((each) => mountsAt(mount).some((at) => at.current?.Source === each.volume))
    return (
      running ??
      inUse ??
      possible.find((each) => this.exists(each)) ??
      possible.findLast((each) => mountsAt(each).length > 0)
    )
  }

  /** Returns the directory and those around it, up to the project's or the home directory. */
  #listEnclosing({ path, name }: ProjectDirectory): readonly ProjectDirectory[] {
    const isTop = !name.includes('/') || name.endsWith('/..')
    const above = isTop ? [] : this.#listEnclosing({ path: dirname(path), name: name.replace(/\/[^/]*$/, '') })
    return [{ path, name }, ...above]
  }

  /** Returns why a mount must not get this volume, which it does not run with yet. */
  findProblem(mount: ProjectMount, volume: DirectoryVolume): string | undefined {
    const { source, entry, current, found } = mount
    const rival = this.mountsOf(volume)
      .flatMap((each) => this.volumeOf(each) ?? [])
      .find(({ name }) => name !== volume.name)
    if (rival !== undefined) return `${volume.name} and ${rival.name} would get the same volume; ${useVolume(mount)}`
    if (this.exists(volume)) return undefined
    const replaced = current?.Type === 'volume' ? (current.Source ?? '') : ''
    // No file can name the volume of a slot. The plan asks if that has files.
    if (replaced !== '' && !replaced.includes('{{'))
      return `${source} would replace the volume ${replaced} by a new one; write a named volume here`
    if (found === undefined && !isInHome(mount) && entry.bind?.create_host_path === false)
      return `${source} does not exist; create it, or correct the path`
    if (current?.Type === 'image' && isEmpty(found))
      return `${source} is missing or empty here, but the service runs with its files; restore them, or ${useVolume(mount)}`
    const bound = findFormerDirectory(this.#conversion, mount)
    if (bound !== undefined)
      return `the stack has kept this data in ${bound} of a node; write that path, or ${useVolume(mount)} to start without it`
    return this.#conversion.file.project.volumes.has(volume.key)
      ? `the name ${volume.key} for its volume is taken; ${useVolume(mount)}`
      : undefined
  }
}

/**
 * Returns a directory of the nodes for which the path may have stood. A colleague's project is in another directory,
 * and the service or the target may have another name by now.
 */
function findFormerDirectory(conversion: Conversion, mount: ProjectMount): string | undefined {
  const { stack, services, running, earlier } = conversion
  const ending = resolvePath('/', mount.name.replace(/^~/, '.'))
  const isWritten = (path: string): boolean =>
    services.values().some(({ volumes = [] }) => volumes.some(({ source }) => source === path))
  const isFormer = (service: string, { Type, Source: source = '', Target, ReadOnly }: Mount): boolean => {
    const target = cleanTarget(Target)
    const isOwn = service === `${stack}_${mount.service}`
    if (Type !== 'bind') return false
    if (source === mount.path || (isOwn && target === mount.target)) return true
    if (ReadOnly === true || isWritten(source)) return false
    return overlap(source, mount.path) || source.endsWith(ending) || (isOwn && overlap(target, mount.target))
  }
  const [found] = [...running.values(), ...earlier].flatMap(({ name, mounts }) =>
    mounts.filter((each) => isFormer(name, each)),
  )
  return found?.Source
}
