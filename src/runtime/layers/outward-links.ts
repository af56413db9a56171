/**
 * Keeps symbolic links that are absolute or contain `..` away from GNU tar. tar gets a placeholder for each: a link that
 * leads nowhere and encodes the real target. So no path leads out of the folder while tar runs.
 *
 * tar's own protection is not enough. It creates such links last, and recognises files by their inode numbers, which ext4
 * reuses. An archive could make it set the mode of a replaced folder through a link, on any file of the host.
 */
import { randomBytes } from 'node:crypto'
import { closeSync, constants, fstatSync, opendirSync, openSync, readlinkSync, symlinkSync, unlinkSync } from 'node:fs'
import { setImmediate } from 'node:timers/promises'
import { invalidArgument } from '../../base/errors.ts'
import { copyAttributes, ENTRIES_AT_ONCE, OPEN_FOLDER, OPEN_PATH, PATH_MAX, setTimes, within } from '../tree/index.ts'

/** No path reaches a deeper folder. The limit also bounds the open descriptors. */
const MAX_DEPTH = PATH_MAX / 2

/** All names and targets are byte strings. */
export class OutwardLinks {
  /** Random, so that no link of the archive looks like a placeholder. */
  readonly #prefix = randomBytes(9).toString('base64url')
  #hasPlaceholders = false
  #steps = 0

  /** Returns the target that tar may create: a relative one without `..`. */
  confine(target: string): string {
    if (!target.startsWith('/') && !target.split('/').includes('..')) return target
    this.#hasPlaceholders = true
    return this.#prefix + target.replaceAll('%', '%%').replaceAll('..', '%.')
  }

  /**
   * Replaces the placeholders below a folder with the real links, after tar has ended. Follows no link. Hard links of one
   * placeholder become separate links.
   *
   * @throws invalid-argument `bad-archive`; the signal's reason; the system's error
   */
  async restore(folder: string, signal: AbortSignal | undefined): Promise<void> {
    if (this.#hasPlaceholders) await this.#restoreBelow(folder, 0, signal)
  }

  async #restoreBelow(path: string | Buffer, depth: number, signal: AbortSignal | undefined): Promise<void> {
    if (depth > MAX_DEPTH) throw invalidArgument('bad-archive', 'the folders of the archive are nested too deeply')
    using stack = new DisposableStack()
    const fd = stack.adopt(openSync(path, OPEN_FOLDER), closeSync)
    const { atimeNs, mtimeNs } = fstatSync(fd, { bigint: true })
    const entries = stack.adopt(opendirSync(within(fd, ''), { encoding: 'latin1' }), (each) => each.closeSync())
    for (let entry = entries.readSync(); entry !== null; entry = entries.readSync()) {
      this.#steps += 1
      if (this.#steps % ENTRIES_AT_ONCE === 0) await setImmediate()
      signal?.throwIfAborted()
      if (entry.isDirectory()) await this.#restoreBelow(within(fd, entry.name), depth + 1, signal)
      else if (entry.isSymbolicLink()) this.#restoreLink(within(fd, entry.name))
    }
    setTimes(fd, atimeNs, mtimeNs)
  }

  #restoreLink(path: Buffer): void {
    const found = readlinkSync(path, 'latin1')
    if (!found.startsWith(this.#prefix)) return
    const target = found.slice(this.#prefix.length).replaceAll(/%[%.]/g, (escape) => (escape === '%%' ? '%' : '..'))
    using stack = new DisposableStack()
    const openLink = (): number => stack.adopt(openSync(path, OPEN_PATH | constants.O_NOFOLLOW), closeSync)
    const placeholder = openLink()
    unlinkSync(path)
    symlinkSync(Buffer.from(target, 'latin1'), path)
    copyAttributes(placeholder, openLink(), fstatSync(placeholder))
  }
}
