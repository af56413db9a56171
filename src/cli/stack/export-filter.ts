/**
 * Makes an exported archive safe to unpack outside a volume, even as root. Containers have written its files, and a
 * worker may have made the archive.
 */
import { posix } from 'node:path'
import { invalidArgument } from '../../shared/base/errors.ts'
import { quotePath, TarRewriter } from '../../shared/tar/rewriter.ts'
import type { TarMember } from '../../shared/tar/writer.ts'

/** On a directory, the setgid and sticky bits grant no privileges. */
const DIRECTORY_MODE_BITS = 0o3777
const FILE_MODE_BITS = 0o777

/**
 * Removes devices, setuid and setgid bits, and capabilities from an uncompressed archive.
 *
 * @param volumes the directories at the top of the archive that go into volumes of Docker, and stay as they are
 * @throws invalid-argument `bad-archive`, also if an entry could be written through a link
 */
export async function* withoutPrivileges(
  archive: AsyncIterable<Buffer>,
  volumes: readonly string[],
): AsyncGenerator<Buffer> {
  const directories = new Set(['.'])
  const devices = new Set<string>()
  const rewriter = new TarRewriter(undefined, (member) => {
    const { path, type, linkPath = '' } = member
    requireInDirectory(member, directories)
    if (type === 'directory') directories.add(path)
    if (volumes.includes(topOf(path))) return member
    const isDevice = type === 'hardlink' ? devices.has(linkPath) : type.endsWith('-device')
    if (!isDevice) return toUnprivileged(member)
    devices.add(path)
    return undefined
  })
  for await (const chunk of archive) yield Buffer.concat(rewriter.feed(chunk))
  yield rewriter.finish()
}

const topOf = (path: string): string => path.split('/', 1)[0] ?? ''

/** A link in a volume could otherwise lead later entries out of it. */
function requireInDirectory({ path, type, linkPath = '' }: TarMember, directories: ReadonlySet<string>): void {
  const isPlaced = (each: string): boolean => each === posix.normalize(each) && directories.has(posix.dirname(each))
  const linksOutside = type === 'hardlink' && !(isPlaced(linkPath) && topOf(linkPath) === topOf(path))
  if (!isPlaced(path) || directories.has(path) || linksOutside)
    throw invalidArgument('bad-archive', `${quotePath(path)} could lead out of its directory`)
}

function toUnprivileged(member: TarMember): TarMember {
  const { type, mode, attributes = [] } = member
  return {
    ...member,
    mode: mode & (type === 'directory' ? DIRECTORY_MODE_BITS : FILE_MODE_BITS),
    attributes: attributes.filter(([name]) => name !== 'security.capability'),
  }
}
