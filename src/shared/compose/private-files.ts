/**
 * Recognises the files that a directory must not bring into an image or a mount unnoticed, because a web server may
 * publish all of it. See docs/design/builds.md#private-files.
 */
import type { Conversion } from './conversion.ts'
import { isDependency, isEnvFile } from './env-file-names.ts'
import { resolveFilePath } from './files.ts'
import type { ComposeFile } from './load.ts'
import { tree } from './values.ts'
import { listEnvPaths } from './variables/env-files.ts'

/** The configuration, the reflog and `FETCH_HEAD` have the URLs of remotes, which may contain a token. */
const IN_GIT_DIRECTORY =
  /\/\.git\/(?:modules\/.+\/|worktrees\/[^/]+\/)?(?:config[^/]*|\.?credentials|FETCH_HEAD|hooks|logs)(?:\/|$)/

/** Returns the absolute paths of the files of all secrets, even if no service uses one, or a later file replaces it. */
export function listSecretFiles({ project, directory, origins }: ComposeFile): readonly string[] {
  const written = origins
    .filter(({ isNamed }) => isNamed)
    .flatMap(({ document }) => Object.values(tree(document.tree['secrets'])).map((secret) => tree(secret)['file']))
  const files = [...project.secrets.values().map(({ file }) => file), ...written]
  return [...new Set(files.flatMap((file) => (typeof file === 'string' ? resolveFilePath(directory, file) : [])))]
}

/** @param path absolute */
export const holdsGitCredentials = (path: string): boolean =>
  path.endsWith('/.git-credentials') || IN_GIT_DIRECTORY.test(path)

/** Returns absolute paths. It follows no link to a directory. */
export function listUntrackedEnvFiles({ file, isTracked }: Conversion, top: string): readonly string[] {
  const known = listEnvPaths(file)
  const search = (path: string): readonly string[] => {
    const found = file.directory.inspect?.(path)
    if (found?.kind === 'file') return isEnvFile(path, known) && !isTracked(path) ? [path] : []
    if (found?.kind !== 'directory' || (found.isLink === true && path !== top)) return []
    const isOtherFile = (name: string): boolean =>
      found.files?.has(name) === true && !isEnvFile(`${path}/${name}`, known)
    const names = found.names.filter((name) => name !== '.git' && !isDependency(name) && !isOtherFile(name))
    return names.toSorted().flatMap((name) => search(`${path}/${name}`))
  }
  return search(top)
}
