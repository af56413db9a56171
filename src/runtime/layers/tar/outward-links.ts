/**
 * Holds back an archive's symbolic links that are absolute or contain `..`, until all other entries are written.
 *
 * GNU tar also creates these links last. Until then it keeps an empty file in their place, which it recognises only by
 * its inode number. If a later entry replaces that file and gets the same number, as is usual on ext4, tar would put the
 * link over it. In Docker, the last entry of a name counts.
 */
import { badArchive } from './parser.ts'
import { tarHeader, type TarMember } from './writer.ts'

/** Limit for the headers of all held links. It allows about 250,000 links, and no real image has so many. */
const MAX_HEADER_BYTES = 128 << 20

const namesOf = (path: string): string[] => path.split('/').filter((name) => name !== '' && name !== '.')
const keyOf = (path: string): string => namesOf(path).join('/')
const isOutward = ({ type, linkPath = '' }: TarMember): boolean =>
  type === 'symlink' && (linkPath.startsWith('/') || namesOf(linkPath).includes('..'))

export class OutwardLinks {
  readonly #links = new Map<string, TarMember>()
  #headerBytes = 0

  /**
   * Takes note of the next entry. A hard link to a held link becomes a copy of that link.
   *
   * @returns true if the entry is held back
   * @throws invalid-argument `bad-archive`
   */
  hold(member: TarMember): boolean {
    const source = member.type === 'hardlink' ? this.#links.get(keyOf(member.linkPath ?? '')) : undefined
    const link = source === undefined ? member : { ...source, path: member.path }
    const key = keyOf(member.path)
    this.#links.delete(key)
    if (!isOutward(link)) return false
    this.#headerBytes += tarHeader(link).length
    if (this.#headerBytes > MAX_HEADER_BYTES) throw badArchive('the archive has too many symbolic links')
    this.#links.set(key, link)
    return true
  }

  /** Yields the headers of the links that no later entry has replaced. */
  *headers(): Generator<Buffer> {
    for (const link of this.#links.values()) yield tarHeader(link)
  }
}
