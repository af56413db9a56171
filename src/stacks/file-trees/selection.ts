/** Finds the files of a context that the sources of a Dockerfile can reach. It may find too many, but never too few. */
import { readdirSync, readlinkSync, type Dirent } from 'node:fs'
import { join, posix, sep } from 'node:path'
import { unlessMalformed } from '../../shared/base/errors.ts'
import { Glob } from '../../shared/base/glob.ts'

/** As in Linux. The build reports a longer chain. */
const MAX_LINKS = 40
const ROOT = '.'

const isPattern = (part: string): boolean => /[*?[]/.test(part)

export class Selection {
  readonly #root: string
  readonly #isIgnored: (path: string) => boolean
  /** These are needed with everything below them. */
  readonly #whole = new Set<string>()
  /** The directories and links on the way to them. */
  readonly #passed = new Set<string>()
  readonly #searched = new Set<string>()

  /**
   * @param sources relative paths and patterns, with slashes
   * @param isIgnored returns true if nothing at or below a path belongs to the context
   */
  constructor(root: string, sources: readonly string[], isIgnored: (path: string) => boolean) {
    this.#root = root
    this.#isIgnored = isIgnored
    for (const source of sources) this.#search(ROOT, source.split('/'), 0)
  }

  has(path: string): boolean {
    if (this.#passed.has(path)) return true
    for (let above = path; above !== ROOT; above = posix.dirname(above)) if (this.#whole.has(above)) return true
    return this.#whole.has(ROOT)
  }

  #pass(path: string): void {
    for (let above = path; above !== ROOT; above = posix.dirname(above)) this.#passed.add(above)
  }

  #keep(path: string): void {
    this.#whole.add(path)
    this.#pass(path)
  }

  /** @param directory a path without links @param links how many were followed to get here */
  #search(directory: string, parts: readonly string[], links: number): void {
    const key = JSON.stringify([directory, parts])
    if (links > MAX_LINKS || this.#searched.has(key)) return
    this.#searched.add(key)
    const [part, ...rest] = parts
    if (part === '' || part === '.') this.#search(directory, rest, links)
    // As in a build, a link cannot lead out of the context.
    else if (part === '..') this.#search(posix.dirname(directory), rest, links)
    else if (part === '**') this.#searchAnyDepth(directory, rest, links)
    else if (part === undefined || part.includes('**')) this.#keep(directory)
    else this.#searchNames(directory, part, rest, links)
  }

  #searchAnyDepth(directory: string, rest: readonly string[], links: number): void {
    this.#search(directory, rest, links)
    // Without `--parents`, it means one name, which may be a link.
    this.#searchNames(directory, '*', rest, links)
    for (const entry of this.#list(directory))
      if (entry.isDirectory()) this.#search(posix.join(directory, entry.name), ['**', ...rest], links)
  }

  #searchNames(directory: string, part: string, rest: readonly string[], links: number): void {
    const glob = isPattern(part) ? toGlob(part) : undefined
    for (const entry of this.#list(directory).filter(({ name }) => name === part || glob?.matches(name))) {
      const path = posix.join(directory, entry.name)
      if (entry.name === part || entry.isSymbolicLink()) this.#pass(path)
      if (entry.isSymbolicLink()) {
        const target = readlinkSync(join(this.#root, path)).replaceAll(sep, '/')
        this.#search(target.startsWith('/') ? ROOT : directory, [...target.split('/'), ...rest], links + 1)
      } else if (entry.isDirectory()) this.#search(path, rest, links)
      else if (rest.length === 0) this.#keep(path)
    }
  }

  /**
   * An unreadable directory is kept, so that reading the tree reports it. So is an empty one, which may be a submodule.
   */
  #list(directory: string): readonly Dirent[] {
    // eslint-disable-next-line essaim/no-discarded-errors -- reading the tree reports it
    try {
      const entries = readdirSync(join(this.#root, directory), { withFileTypes: true })
      if (entries.length === 0) this.#keep(directory)
      return entries.filter(({ name }) => !this.#isIgnored(posix.join(directory, name)))
    } catch {
      this.#keep(directory)
      return []
    }
  }
}

/** A name such as `a[` is no valid pattern, and matches only itself. */
function toGlob(part: string): Glob | undefined {
  return unlessMalformed(() => new Glob(part, { directories: true }))
}
