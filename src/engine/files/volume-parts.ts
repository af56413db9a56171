/**
 * Bind-mounts a part of a volume or image (`subpath`), or of a host directory that containers can write to, below the
 * exec root. No container can change the paths there.
 */
import { lstatSync, mkdirSync, rmdirSync, unlinkSync } from 'node:fs'
import { join } from 'node:path'
import { bestEffortSync } from '../../shared/base/best-effort.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { systemErrorCode } from '../../shared/base/errors.ts'
import { listIfPresent, pathExists } from '../../shared/base/read-state.ts'
import { detachMount } from '../../runtime/container/index.ts'
import { mayHang, runFileJob } from '../../runtime/file-jobs/index.ts'
import { mount, MS_PRIVATE, MS_REC, MS_SHARED } from '../../runtime/layers/linux/syscalls.ts'

/**
 * Provides paths of directories within volumes to the OCI runtime. If the runtime got a path inside the volume, another
 * container could replace the directory with a symbolic link before the runtime mounts it. The runtime makes its own
 * bind mounts, so ours are removed once the container is created.
 */
export class VolumeParts implements Disposable {
  readonly #directory: string
  readonly #clock: Clock
  #count = 0

  constructor({ execRoot, clock }: { readonly execRoot: string; readonly clock: Clock }, containerId: string) {
    this.#directory = join(execRoot, 'volume-parts', containerId)
    this.#clock = clock
  }

  /** Mounts a directory or file of a volume. @returns the path of the mount. @throws the errors of `openPart` */
  async mount(root: string, path: string, { propagates = false, resolve = 0 } = {}): Promise<string> {
    const target = join(this.#directory, String(this.#count))
    this.#count += 1
    mkdirSync(this.#directory, { recursive: true, mode: 0o700 })
    const options = { mayHang: mayHang(root), clock: this.#clock }
    const propagation = propagates ? MS_SHARED : MS_PRIVATE
    await runFileJob('bindPart', { root, path, target, propagation, resolve }, options)
    return target
  }

  [Symbol.dispose](): void {
    // The container may be running by now. The release of its run tries again.
    if (this.#count > 0) bestEffortSync('unmount the parts of volumes', () => removeParts(this.#directory))
  }
}

/** Removes mounts that a killed process left. */
export function removeLeftParts(execRoot: string): void {
  const root = join(execRoot, 'volume-parts')
  for (const containerId of listIfPresent(root)) removeParts(join(root, containerId))
}

/** Removes mounts that a failed disposal left. */
export function removePartsOf(execRoot: string, containerId: string): void {
  const directory = join(execRoot, 'volume-parts', containerId)
  if (pathExists(directory)) removeParts(directory)
}

/** Removes only the mount points. If a mount is still there, its files belong to the user. */
function removeParts(directory: string): void {
  for (const name of listIfPresent(directory)) {
    makePrivate(join(directory, name))
    detachMount(join(directory, name))
    removeEmpty(join(directory, name))
  }
  removeEmpty(directory)
}

/** Keeps the unmounting from spreading to the host's own mounts in the directory. */
function makePrivate(path: string): void {
  try {
    mount('', path, '', MS_PRIVATE | MS_REC, '')
  } catch (error) {
    // Nothing is mounted there.
    if (systemErrorCode(error) !== 'EINVAL') throw error
  }
}

function removeEmpty(path: string): void {
  try {
    if (lstatSync(path).isDirectory()) rmdirSync(path)
    else unlinkSync(path)
  } catch (error) {
    if (!['ENOENT', 'EBUSY', 'ENOTEMPTY'].includes(systemErrorCode(error) ?? '')) throw error
  }
}
