/** Refuses an upload with files that its user has probably not meant to deploy. */
import { realpathSync } from 'node:fs'
import { relative, sep } from 'node:path'
import { IgnoreRules, ignorePatterns } from '../../shared/api-types/dockerignore.ts'
import { formatNames } from '../../shared/api-types/stack-variables.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { basename } from '../../shared/compose/files.ts'
import { isDependency, isEnvFile } from '../../shared/compose/env-file-names.ts'
import type { Upload } from '../../shared/compose/release.ts'
import type { Visitor } from '../../stacks/file-trees/local.ts'
import { isInGit } from './checkout.ts'
import { toComposePath, toLocalPath } from './directory.ts'

/** @param paths on this machine */
export function refuseLfsPointers(paths: readonly string[]): Error {
  const names = formatNames(paths.map((path) => relative('.', path)))
  return invalidArgument('lfs-pointer', `Git LFS has not fetched ${names}, so nothing was changed; run "git lfs pull"`)
}

export class UploadCheck {
  readonly #upload: Upload
  /** These are paths on this machine, without links. */
  readonly #envFiles: string[] = []
  readonly #pointers: string[] = []
  /** It is resolved at the first file, because the directory of a seed may be missing. */
  #root: string | undefined

  constructor(upload: Upload) {
    this.#upload = upload
  }

  readonly visit: Visitor = (path, kind) => {
    const { context } = this.#upload
    if (kind === 'directory' || isDependency(this.#nameOf(path))) return
    if (kind === 'lfs-pointer') this.#pointers.push(path)
    else if (context && isEnvFile(this.#toComposePath(path), context.envFiles)) this.#envFiles.push(path)
  }

  /** Call it when all files were visited. @throws invalid-argument `lfs-pointer`, `private-env-file` */
  async finish(): Promise<void> {
    if (this.#pointers.length > 0) throw refuseLfsPointers(this.#pointers)
    const names: string[] = []
    for (const path of this.#envFiles) {
      const name = this.#nameOf(path)
      if (!isChosen(this.#upload, name) && !(await isInGit(toComposePath(path)))) names.push(name)
    }
    if (names.length === 0) return
    const ignoreFile = relative('.', toLocalPath(this.#upload.context?.ignoreFile ?? ''))
    const lines = [
      `The build would get env files that are not in git, and a web server would publish them: ${formatNames(names)}`,
      `Nothing was changed. Add a line for each file to ${ignoreFile}:`,
      `  ${names[0] ?? ''}   leaves it out`,
      `  !${names[0] ?? ''}  puts it into the image`,
    ]
    throw invalidArgument('private-env-file', lines.join('\n'))
  }

  /** Returns the path below the upload's directory, with slashes. */
  #nameOf(path: string): string {
    const root = (this.#root ??= realpathSync(toLocalPath(this.#upload.path)))
    return path.slice(root.length + 1).replaceAll(sep, '/')
  }

  #toComposePath(path: string): string {
    return `${this.#upload.path}/${this.#nameOf(path)}`
  }
}

/**
 * Returns whether a source of the Dockerfile, or an exception in `.dockerignore`, is meant for this env file. `!.env*`
 * is, but `!src` and `*` are not.
 */
function isChosen({ ignore, paths = [] }: Upload, name: string): boolean {
  const exceptions = ignorePatterns(ignore).flatMap((pattern) => (pattern.startsWith('!') ? pattern.slice(1) : []))
  const isSpecific = (pattern: string): boolean => basename(pattern) === basename(name) || /\.env[^/]*$/.test(pattern)
  return new IgnoreRules([...paths, ...exceptions].filter(isSpecific).join('\n')).excludes(name)
}
