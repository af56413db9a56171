/**
 * Handles the directories that a layer's archive has files in, but no entries for. Tools such as Bazel and Nix write
 * such layers. overlayfs shows the topmost directory, so each must get the owner and mode of the one that it covers.
 *
 * Source: `mkparent` in containerd's archive/tar.go.
 */
import { closeSync, fstatSync, lstatSync } from 'node:fs'
import { setImmediate } from 'node:timers/promises'
import type { TarHeader } from '../../shared/tar/parser.ts'
import { copyAttributes, openDirectoryAt, openSealed, PATH_MAX, within } from '../tree/index.ts'

/** No real layer has so many directories. In one that has, the implied ones belong to root. */
const MAX_DIRECTORIES = 500_000
const MAX_CHARACTERS = 32 << 20

export class DirectoryScan {
  /** Whether each directory has an entry, by its path. Undefined after a limit was reached. */
  #hasEntry: Map<string, boolean> | undefined = new Map()
  #characters = 0

  take({ path, type }: TarHeader): void {
    const hasEntry = this.#hasEntry
    if (hasEntry === undefined || path.length > PATH_MAX) return
    const names = path.split('/').filter((name) => name !== '' && name !== '.')
    const own = names.join('/')
    let directory = type === 'directory' ? own : parentOf(own)
    for (; directory !== '' && !hasEntry.has(directory); directory = parentOf(directory)) {
      hasEntry.set(directory, false)
      this.#characters += directory.length
    }
    if (type === 'directory') hasEntry.set(own, true)
    if (hasEntry.size > MAX_DIRECTORIES || this.#characters > MAX_CHARACTERS) this.#hasEntry = undefined
  }

  /** Returns relative paths, as byte strings. */
  listImplied(): readonly string[] {
    return [...(this.#hasEntry ?? [])].filter(([, hasEntry]) => !hasEntry).map(([path]) => path)
  }
}

const parentOf = (path: string): string => path.slice(0, Math.max(0, path.lastIndexOf('/')))

/**
 * Copies owner, mode, times and attributes from the lower layers to these directories of a layer.
 *
 * @param lowerDirectories the topmost one first
 * @throws the system's error
 */
export async function inheritDirectories(
  layerDirectory: string,
  paths: readonly string[],
  lowerDirectories: readonly string[],
): Promise<void> {
  using roots = new DisposableStack()
  const layer = roots.adopt(openSealed(layerDirectory, 'write'), closeSync)
  const lowers = lowerDirectories.map((directory) => roots.adopt(openSealed(directory, 'read'), closeSync))
  for (const path of paths) {
    await setImmediate()
    using opened = new DisposableStack()
    const open = (root: number | undefined): number | undefined => {
      const fd = root === undefined ? undefined : openDirectoryAt(root, path)
      return fd === undefined ? undefined : opened.adopt(fd, closeSync)
    }
    const own = open(layer)
    // If the topmost entry is a file or a whiteout, the directory is new.
    const covered = own === undefined ? undefined : open(lowers.find((lower) => hasPath(lower, path)))
    if (own !== undefined && covered !== undefined) copyAttributes(covered, own, fstatSync(covered))
  }
}

function hasPath(root: number, path: string): boolean {
  const parent = openDirectoryAt(root, `/${parentOf(path)}`)
  if (parent === undefined) return false
  try {
    return lstatSync(within(parent, path.slice(path.lastIndexOf('/') + 1)), { throwIfNoEntry: false }) !== undefined
  } finally {
    closeSync(parent)
  }
}
