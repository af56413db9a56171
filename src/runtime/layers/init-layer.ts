/**
 * Creates the layer between an image and its containers. It has the empty files that the engine mounts over, like
 * Docker's `-init` layer.
 *
 * Because of this layer, the files appear neither in `docker diff` nor in a commit. The layer depends only on the
 * image, so all containers of an image share it.
 */
import {
  chmodSync,
  closeSync,
  fsyncSync,
  lstatSync,
  mkdirSync,
  openSync,
  readdirSync,
  statSync,
  symlinkSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { systemErrorCode } from '../../shared/base/errors.ts'
import { sealTree } from '../tree/index.ts'

type InitEntry =
  | { readonly path: string; readonly kind: 'directory' | 'file' }
  | { readonly path: string; readonly kind: 'link'; readonly target: string }

const ENTRIES: readonly InitEntry[] = [
  { path: '/dev/pts', kind: 'directory' },
  { path: '/dev/shm', kind: 'directory' },
  { path: '/proc', kind: 'directory' },
  { path: '/sys', kind: 'directory' },
  { path: '/.dockerenv', kind: 'file' },
  { path: '/etc/resolv.conf', kind: 'file' },
  { path: '/etc/hosts', kind: 'file' },
  { path: '/etc/hostname', kind: 'file' },
  { path: '/dev/console', kind: 'file' },
  { path: '/etc/mtab', kind: 'link', target: '/proc/mounts' },
]

/** Creates the entries in a mounted root filesystem. Its upper directory becomes the init layer. */
export function fillInitLayer(directory: string): void {
  using tree = sealTree(directory, 'write')
  const root = tree.path
  for (const entry of ENTRIES) {
    clearWay(root, entry.path)
    const path = join(root, entry.path)
    if (statSync(path, { throwIfNoEntry: false }) !== undefined) continue
    makeDirectories(root, dirname(entry.path))
    if (entry.kind === 'directory') makeDirectory(path)
    else if (entry.kind === 'link') symlinkSync(entry.target, path)
    else {
      writeFileSync(path, '', { flag: 'wx', mode: 0o755 })
      chmodSync(path, 0o755)
    }
  }
}

/**
 * Writes a filled upper directory to the disk. A sync of the whole filesystem would also wait for the files of the
 * image, which has usually just been pulled or built.
 */
export function syncInitLayer(directory: string): void {
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    if (entry.isDirectory()) syncInitLayer(join(directory, entry.name))
    else if (entry.isFile()) syncEntry(join(directory, entry.name))
  }
  syncEntry(directory)
}

function syncEntry(path: string): void {
  const fd = openSync(path, 'r')
  try {
    fsyncSync(fd)
  } finally {
    closeSync(fd)
  }
}

/** Removes files and links of the image where a mount will be made. A link could lead the mount out of the root. */
function clearWay(root: string, path: string): void {
  let here = root
  for (const part of path.split('/').filter((part) => part !== '')) {
    here = join(here, part)
    const present = lstatSync(here, { throwIfNoEntry: false })
    if (present === undefined) return
    if (!present.isDirectory()) unlinkSync(here)
  }
}

function makeDirectories(root: string, path: string): void {
  let here = root
  for (const part of path.split('/').filter((part) => part !== '')) {
    here = join(here, part)
    makeDirectory(here)
  }
}

function makeDirectory(path: string): void {
  try {
    mkdirSync(path, 0o755)
    chmodSync(path, 0o755)
  } catch (error) {
    if (systemErrorCode(error) !== 'EEXIST') throw error
  }
}
