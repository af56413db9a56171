/** Notices the files of an upload that its user has probably not meant to deploy. */
import { realpathSync } from 'node:fs'
import { relative, sep } from 'node:path'
import { runProgram } from '../../shared/base/program.ts'
import { PRIVATE_NAMES } from '../../shared/compose/builds.ts'
import type { Upload } from '../../shared/compose/release.ts'
import { assessEffects, type ReleaseEffect } from '../../shared/risks/index.ts'
import type { Visitor } from '../../stacks/file-trees/local.ts'
import { toLocalPath } from './directory.ts'

/** `.env`, `.env.production`, `.envrc` and `db.env`. */
const ENV_FILE = /(?:[/\\]\.env(?:rc|[._-][^/\\]*)|\.env)$/
/** Git ignores them as a whole, and their env files are not the user's. */
const DEPENDENCIES = /(?:^|\/)(?:node_modules|vendor|\.?venv)\//
const GIT_TIMEOUT_MS = 5_000

export class FileWarnings {
  readonly #upload: Upload
  readonly #envFiles: string[] = []
  readonly #pointers: string[] = []

  constructor(upload: Upload) {
    this.#upload = upload
  }

  readonly visit: Visitor = (path, kind) => {
    if (kind === 'lfs-pointer') this.#pointers.push(relative('.', path))
    if (kind === 'file' && this.#upload.kind === 'context' && ENV_FILE.test(path)) this.#envFiles.push(path)
  }

  async list(): Promise<readonly string[]> {
    const effects: ReleaseEffect[] = []
    const ignored = await this.#listIgnored()
    if (ignored.length > 0) {
      const directory = relative('.', toLocalPath(this.#upload.path))
      const ignoreFile = directory === '' ? '.dockerignore' : `${directory}/.dockerignore`
      effects.push({ kind: 'env-files-in-build', files: ignored, ignoreFile })
    }
    if (this.#pointers.length > 0) effects.push({ kind: 'lfs-pointers', files: this.#pointers })
    const { warning } = this.#upload
    return [...(warning === undefined ? [] : [warning]), ...assessEffects(effects).warnings]
  }

  /** Leaves out the files that the Dockerfile names, and those that `Upload.warning` already has. */
  async #listIgnored(): Promise<readonly string[]> {
    const { path, paths = [], isCopiedWhole } = this.#upload
    // The directory of a seed may be missing.
    if (this.#envFiles.length === 0) return []
    const root = realpathSync(toLocalPath(path))
    const known = isCopiedWhole ? PRIVATE_NAMES : paths
    const found = this.#envFiles.map((file) => relative(root, file).replaceAll(sep, '/'))
    const names = found.filter((name) => !known.includes(name) && !DEPENDENCIES.test(name))
    if (names.length === 0) return []
    // A downloaded directory may have a `.git/config` that names a program as its monitor.
    const args = ['-C', root, '-c', 'core.fsmonitor=false', 'check-ignore', '-z', '--stdin']
    // It fails without git, outside a repository, and if it ignores none of them.
    const result = await runProgram('git', args, { input: names.join('\0'), timeoutMs: GIT_TIMEOUT_MS }).catch(
      () => undefined,
    )
    return result?.stdout.split('\0').filter(Boolean) ?? []
  }
}
