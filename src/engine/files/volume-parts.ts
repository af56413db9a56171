/** Mounts folders and files within volumes and images (`subpath`) at a place that only the host can change. */
import {
  closeSync,
  existsSync,
  fstatSync,
  lstatSync,
  mkdirSync,
  openSync,
  readdirSync,
  rmdirSync,
  unlinkSync,
} from 'node:fs'
import { join } from 'node:path'
import { notFound, systemErrorCode } from '../../base/errors.ts'
import { detachMount, mountFilesystem } from '../../runtime/container/index.ts'
import { OPEN_FOLDER, OPEN_PATH, openInRoot, withRoot } from '../../runtime/tree/index.ts'

const MS_BIND = 0x1000
const MS_REC = 0x4000
const MS_PRIVATE = 1 << 18

/**
 * Provides paths of folders within volumes to the OCI runtime. In the volume itself, other containers could replace the
 * folder at any time. The runtime creates its own mounts from these, so they are removed once the container is created.
 */
export class VolumeParts implements Disposable {
  readonly #folder: string
  #count = 0

  constructor(execRoot: string, containerId: string) {
    this.#folder = join(execRoot, 'volume-parts', containerId)
  }

  /** Mounts a folder or file of a volume. @returns the path of the mount. @throws not-found `no-such-subpath` */
  mount(volume: string, subpath: string): string {
    const fd = openPart(volume, subpath, OPEN_PATH)
    try {
      const target = join(this.#folder, String(this.#count))
      this.#count += 1
      mkdirSync(this.#folder, { recursive: true, mode: 0o700 })
      if (fstatSync(fd).isDirectory()) mkdirSync(target, { recursive: true, mode: 0o700 })
      else closeSync(openSync(target, 'wx', 0o600))
      mountFilesystem(`/proc/self/fd/${fd}`, target, '', MS_BIND | MS_REC, '')
      // Otherwise, unmounting this would also unmount what the host has mounted inside the volume.
      mountFilesystem('', target, '', MS_REC | MS_PRIVATE, '')
      return target
    } finally {
      closeSync(fd)
    }
  }

  [Symbol.dispose](): void {
    if (this.#count > 0) removeParts(this.#folder)
  }
}

/**
 * Opens a part of a volume, by default a folder. Links cannot lead out of the volume.
 * @returns a file descriptor, which the caller must close. @throws not-found `no-such-subpath`
 */
export function openPart(volume: string, subpath: string, flags = OPEN_FOLDER): number {
  return withRoot(volume, (rootFd) => {
    try {
      return openInRoot(rootFd, subpath, flags)
    } catch (cause) {
      throw notFound('no-such-subpath', `cannot access path ${join(volume, subpath)}: no such file or directory`, {
        cause,
      })
    }
  })
}

/** Removes mounts that a killed process left. */
export function removeLeftParts(execRoot: string): void {
  const root = join(execRoot, 'volume-parts')
  for (const containerId of namesIn(root)) removeParts(join(root, containerId))
}

/** Removes only the mount points. If a mount is still there, its files belong to the user. */
function removeParts(folder: string): void {
  for (const name of namesIn(folder)) {
    detachMount(join(folder, name))
    removeEmpty(join(folder, name))
  }
  removeEmpty(folder)
}

function removeEmpty(path: string): void {
  try {
    if (lstatSync(path).isDirectory()) rmdirSync(path)
    else unlinkSync(path)
  } catch (error) {
    if (!['ENOENT', 'EBUSY', 'ENOTEMPTY'].includes(systemErrorCode(error) ?? '')) throw error
  }
}

function namesIn(folder: string): readonly string[] {
  return existsSync(folder) ? readdirSync(folder) : []
}
