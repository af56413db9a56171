/** Reads the files of a project that a release needs, and sends those that the cluster lacks. */
import { existsSync, realpathSync } from 'node:fs'
import { basename, join, posix, relative, sep } from 'node:path'
import { IgnoreRules } from '../../api-types/dockerignore.ts'
import type { MissingFiles, ReleaseBuild } from '../../api-types/releases.ts'
import { invalidArgument } from '../../base/errors.ts'
import { LocalTrees, type ScanOptions } from '../../file-trees/local.ts'
import { sendTree } from '../../file-trees/transfer.ts'
import type { EngineClient } from '../client.ts'
import { registryAuthOf } from '../registry-auth.ts'
import { toLocalPath } from './folder.ts'

/** Every node that runs the service gets a copy of each version. Larger folders are usually data. */
const MAX_SHIPPED_BYTES = 256 << 20

const NO_LOGIN = Buffer.from('{}').toString('base64url')

/** Files of the project that a service needs. */
export interface ProjectPath {
  readonly path: string
  /** A build's context, or a path that tasks mount. The tree of a `file` has only that file, under its own name. */
  readonly kind: 'context' | 'folder' | 'file'
  /** The text of the context's `.dockerignore`. */
  readonly ignore: string
  /** The files of build secrets. They are left out, because the build node keeps the context on its disk. */
  readonly without?: readonly string[]
}

const SHIPPED: ScanOptions = {
  // The history of a repository would change the service with each commit, and a web server would publish it.
  excludes: (path) => posix.basename(path) === '.git',
  mayKeepBelow: () => false,
  // On the user's machine, their owner can read them. In the container they belong to root.
  readable: true,
  maxBytes: MAX_SHIPPED_BYTES,
  advice: 'mount a smaller part, copy the files into the image, or use a named volume',
}

export class ProjectFiles {
  readonly #local = new LocalTrees()
  readonly #trees = new Set<string>()

  /**
   * Reads the files, and returns the digest of their tree. It sends nothing.
   *
   * @throws invalid-argument `no-such-path`, `tree-too-large`, `unreadable-file`
   */
  async add(wanted: ProjectPath): Promise<string> {
    const [path, { kind }] = [toLocalPath(wanted.path), wanted]
    if (!existsSync(path)) throw invalidArgument('no-such-path', `${path} does not exist`)
    const real = realpathSync(path)
    const tree = await (kind === 'file'
      ? this.#local.addFile(real, basename(path), SHIPPED)
      : this.#local.addFolder(real, kind === 'context' ? toContextOptions(real, wanted) : SHIPPED))
    this.#trees.add(tree)
    return tree
  }

  /** Sends all trees that were added. @param options `onProgress` gets the number of bytes sent so far */
  async upload(
    client: EngineClient,
    stack: string,
    { signal, onProgress }: { readonly signal?: AbortSignal; readonly onProgress?: (bytes: number) => void } = {},
  ): Promise<void> {
    let sentBytes = 0
    for (const tree of this.#trees) {
      const path = `/stacks/${encodeURIComponent(stack)}/files/${tree}`
      const options = { contentType: 'application/zstd', ...(signal && { signal }) }
      await sendTree(
        this.#local,
        async (stream) => (await client.json<MissingFiles>('POST', path, { ...options, stream })).Missing,
        (bytes) => onProgress?.((sentBytes += bytes)),
      )
    }
  }
}

function toContextOptions(folder: string, { ignore, without = [] }: ProjectPath): ScanOptions {
  const rules = new IgnoreRules(ignore)
  const secrets = without
    .map((path) => toLocalPath(path))
    .filter((path) => existsSync(path))
    .map((path) => relative(folder, realpathSync(path)).replaceAll(sep, '/'))
  return {
    excludes: (path) => secrets.includes(path) || rules.excludes(path),
    mayKeepBelow: (path) => rules.mayKeepBelow(path),
    advice: `list what the build does not need in ${join(folder, '.dockerignore')}`,
  }
}

/** Returns the value of `ReleaseBuild.RegistryAuth`: the logins for Docker Hub and the registries that a build names. */
export function baseImageLogins(
  configDir: string,
  { Dockerfile, Args = {} }: Pick<ReleaseBuild, 'Dockerfile' | 'Args'>,
): Readonly<Record<string, string>> {
  const text = [
    ...Dockerfile.split('\n').filter((line) => /^\s*(FROM|ARG)\s|\bfrom=/i.test(line)),
    ...Object.values(Args),
  ]
  const domains = text.join('\n').match(/(?<![\w./:-])(localhost|[a-z\d-]+(\.[a-z\d-]+)+)(:\d+)?(?![\w.:-])/gi) ?? []
  return Object.fromEntries(
    [...new Set(['docker.io', ...domains])].flatMap((domain) => {
      const login = registryAuthOf(configDir, domain === 'docker.io' ? 'image' : `${domain}/image`, 'anonymous')
      return login === NO_LOGIN ? [] : [[domain, login]]
    }),
  )
}
