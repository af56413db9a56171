/** Manages the temporary directories of backups and restores. They are on the same disk as the volumes. */
import { mkdir, mkdtemp } from 'node:fs/promises'
import { join } from 'node:path'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { deleteTree } from '../../runtime/tree/index.ts'

export interface TemporaryDirectory extends AsyncDisposable {
  readonly path: string
}

export class Workspace {
  readonly #root: string
  #cleaned: Promise<unknown> | undefined

  constructor(root: string) {
    this.#root = root
  }

  /** Deletes, in the background, the directories that a previous process has left. */
  clean(): void {
    this.#cleaned = bestEffort('delete the files of earlier backups', () => deleteTree(this.#root))
  }

  async createDirectory(): Promise<TemporaryDirectory> {
    await this.#cleaned
    await mkdir(this.#root, { recursive: true, mode: 0o700 })
    const path = await mkdtemp(join(this.#root, 'job-'))
    return { path, [Symbol.asyncDispose]: () => deleteTree(path) }
  }
}
