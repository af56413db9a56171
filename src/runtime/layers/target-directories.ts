/**
 * Finds the directories that an archive is unpacked into, while processes of a container may replace them.
 *
 * Each directory is opened by one name from its open parent. A path that has led to a directory once must lead to the
 * same directory until the end. Otherwise an unprivileged process could direct root's files and permissions to another
 * place.
 */
import { closeSync, fstatSync, lchownSync, mkdirSync } from 'node:fs'
import { posix } from 'node:path'
import { conflict, invalidArgument } from '../../shared/base/errors.ts'
import { readIdentity, openEntry, toText, within, type Owner } from '../tree/index.ts'

/** Maximum number of directories. They stay in memory until the end, some 500 bytes each. */
const MAX_DIRECTORIES = 500_000

/** A directory that was opened before. */
interface Known<Note> {
  readonly identity: string
  children?: Map<string, Known<Note>>
  note?: Note
}

interface Opened<Note> {
  readonly name: string
  readonly fd: number
  readonly known: Known<Note>
}

/** All names and paths are byte strings. */
export class TargetDirectories<Note> {
  readonly #openPath: (path: string) => number
  readonly #owner: Owner
  readonly #target: Opened<Note>
  /** The directories from below the target to the current one. The next entry is usually near the last one. */
  readonly #opened: Opened<Note>[] = []
  #count = 0

  /**
   * @param openPath opens a directory by its path in the container, and follows links
   * @param owner owner of the missing parent directories that are created
   */
  constructor(openPath: (path: string) => number, path: string, owner: Owner) {
    this.#openPath = openPath
    this.#owner = owner
    const fd = openPath(path)
    this.#target = { name: path, fd, known: { identity: readIdentity(fd) } }
  }

  get #current(): Opened<Note> {
    return this.#opened.at(-1) ?? this.#target
  }

  /**
   * Makes a directory below the target the current one, and creates it if it is missing. As in Docker, a link in place
   * of a parent that the archive does not list is followed inside the container.
   *
   * @returns a descriptor that is valid until the next call
   * @throws conflict `replaced-meanwhile`; invalid-argument `bad-archive`; the system's error
   */
  open(names: readonly string[]): number {
    let shared = 0
    while (shared < names.length && this.#opened[shared]?.name === names[shared]) shared += 1
    this.#leave(shared)
    for (const name of names.slice(shared)) this.#enter(name, true)
    return this.#current.fd
  }

  /**
   * Enters a directory that the archive lists. `notes` later yields it with this value.
   *
   * @throws invalid-argument if there are too many directories; an error if a directory was replaced
   */
  list(name: string, note: Note): void {
    this.#enter(name, false)
    this.#current.known.note = note
  }

  /** Forgets an entry of the current directory, because the archive itself replaces it. */
  forget(name: string): void {
    this.#current.known.children?.delete(name)
  }

  /**
   * Opens the listed directories again, inner ones first, and yields each with its note.
   *
   * @throws invalid-argument if there are too many directories; an error if a directory was replaced
   */
  *notes(): Generator<readonly [number, Note]> {
    this.#leave(0)
    const pending = [this.#target.known.children?.keys()]
    while (pending.length > 0) {
      const name = pending.at(-1)?.next().value
      if (name !== undefined) {
        this.#enter(name, true)
        pending.push(this.#current.known.children?.keys())
        continue
      }
      const { fd, known } = this.#current
      if (known.note !== undefined) yield [fd, known.note]
      pending.pop()
      this.#leave(this.#opened.length - 1)
    }
  }

  close(): void {
    this.#leave(0)
    closeSync(this.#target.fd)
  }

  #leave(depth: number): void {
    for (const { fd } of this.#opened.splice(depth)) closeSync(fd)
  }

  #enter(name: string, followsLink: boolean): void {
    const children = (this.#current.known.children ??= new Map<string, Known<Note>>())
    const before = children.get(name)
    if (before === undefined) this.#count += 1
    if (this.#count > MAX_DIRECTORIES)
      throw invalidArgument('bad-archive', `the archive has more than ${MAX_DIRECTORIES} directories`)
    let fd = openEntry(this.#current.fd, name) ?? (before === undefined ? this.#create(name) : undefined)
    if (fd === undefined) throw replaced(name)
    if (!fstatSync(fd).isDirectory()) {
      closeSync(fd)
      if (!followsLink || before?.note !== undefined) throw replaced(name)
      const path = posix.join(this.#target.name, ...this.#opened.map((each) => each.name), name)
      fd = this.#openPath(path)
    }
    const identity = readIdentity(fd)
    const known = before ?? { identity }
    this.#opened.push({ name, fd, known })
    if (known.identity !== identity) throw replaced(name)
    children.set(name, known)
  }

  #create(name: string): number | undefined {
    const { fd } = this.#current
    mkdirSync(within(fd, name), 0o755)
    lchownSync(within(fd, name), this.#owner.uid, this.#owner.gid)
    return openEntry(fd, name)
  }
}

export function replaced(name: string): Error {
  return conflict('replaced-meanwhile', `cannot unpack "${toText(name)}": a process has put something in its place`)
}
