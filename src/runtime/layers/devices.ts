/**
 * Creates the device files of an archive, which tar cannot do in a user namespace.
 *
 * tar gets a symbolic link in place of each device. So it still decides where the entry lands, which later entry
 * replaces it, and which hard links it has. Afterwards the links are found by descriptor, without any path of the
 * archive.
 */
import { randomUUID } from 'node:crypto'
import { closeSync, constants, fstatSync, unlinkSync } from 'node:fs'
import { posix } from 'node:path'
import {
  copyAttributes,
  entriesBelow,
  linkFile,
  makeNode,
  OPEN_PATH,
  openInRoot,
  openSealed,
  readLink,
  RESOLVE_NO_SYMLINKS,
  setTimes,
  within,
  type TreeEntry,
} from '../tree/index.ts'
import type { TarMember } from '../../shared/tar/writer.ts'

const FILE_TYPES: Partial<Record<TarMember['type'], number>> = {
  'character-device': constants.S_IFCHR,
  'block-device': constants.S_IFBLK,
}
/** Further devices with hard links become separate files. */
const MAX_LINKED = 1_000

export class DeferredDevices {
  /** Starts the text of each link. An archive cannot guess it. */
  readonly #mark = randomUUID()
  /** The paths of devices with several hard links, by the text of their link. */
  readonly #firstPaths = new Map<string, string>()
  #count = 0

  /** Returns the entry that tar gets. */
  defer(member: TarMember): TarMember {
    const fileType = FILE_TYPES[member.type]
    if (fileType === undefined) return member
    this.#count += 1
    const linkPath = [this.#mark, fileType | member.mode, (member.device ?? 0) >>> 0, this.#count].join(':')
    return { ...member, type: 'symlink', linkPath, device: 0, attributes: [] }
  }

  /** Replaces the links with devices, after tar has ended. @throws the system's error; the signal's reason */
  async create(directory: string, signal: AbortSignal | undefined): Promise<void> {
    if (this.#count === 0) return
    using opened = new DisposableStack()
    const root = opened.adopt(openSealed(directory, 'write'), closeSync)
    for await (const entry of entriesBelow(root)) {
      signal?.throwIfAborted()
      const text = entry.stats.isSymbolicLink() ? readLink(entry.fd).toString() : ''
      if (text.startsWith(this.#mark)) this.#replace(root, entry, text)
    }
  }

  #replace(root: number, { path, fd, stats }: TreeEntry, text: string): void {
    using opened = new DisposableStack()
    const open = (below: string): number =>
      opened.adopt(openInRoot(root, Buffer.from(below, 'latin1'), OPEN_PATH, RESOLVE_NO_SYMLINKS), closeSync)
    const parent = open(posix.dirname(path))
    const { atimeNs, mtimeNs } = fstatSync(parent, { bigint: true })
    const target = within(parent, posix.basename(path))
    const firstPath = this.#firstPaths.get(text)
    unlinkSync(target)
    if (firstPath === undefined) {
      const [, mode = 0, number = 0] = text.split(':').map(Number)
      makeNode(target, mode, number)
      const device = open(path)
      copyAttributes(fd, device, fstatSync(device), { owner: () => stats, mode: () => mode & 0o7777 })
      if (stats.nlink > 1 && this.#firstPaths.size < MAX_LINKED) this.#firstPaths.set(text, path)
    } else linkFile(open(firstPath), target)
    setTimes(parent, atimeNs, mtimeNs)
  }
}
