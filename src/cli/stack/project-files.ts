/** Reads the files of a project that a release needs, and sends those that the cluster lacks. */
import { existsSync, readFileSync, realpathSync, statSync } from 'node:fs'
import { basename, dirname, join, relative, sep } from 'node:path'
import { IgnoreRules } from '../../api-types/dockerignore.ts'
import type { MissingFiles, ReleaseBuild, ShippedPath } from '../../api-types/releases.ts'
import { invalidArgument } from '../../base/errors.ts'
import { LocalTrees } from '../../file-trees/local.ts'
import { sendTree } from '../../file-trees/transfer.ts'
import type { EngineClient } from '../client.ts'
import { registryAuthOf } from '../registry-auth.ts'

/** Every node that runs the service gets a copy of each version. Larger folders are usually data. */
const MAX_SHIPPED_BYTES = 256 << 20

export interface ContextOptions {
  /** The path of the Dockerfile. `<path>.dockerignore` takes precedence over the context's `.dockerignore`. */
  readonly dockerfile?: string | undefined
  /** The files of build secrets. They are left out, because the build node keeps the context on its disk. */
  readonly without?: readonly string[]
}

export class ProjectFiles {
  readonly #local = new LocalTrees()
  readonly #trees = new Set<string>()

  /** Returns the value of `ReleaseBuild.Context`. @throws invalid-argument `no-such-path`, and those of `LocalTrees` */
  async addContext(path: string, { dockerfile, without = [] }: ContextOptions = {}): Promise<string> {
    const folder = resolveExisting(path, 'the build context')
    if (!statSync(folder).isDirectory()) throw invalidArgument('no-such-path', `the build context ${path} is no folder`)
    const ignoreFile = [`${dockerfile ?? join(folder, 'Dockerfile')}.dockerignore`, join(folder, '.dockerignore')].find(
      (each) => existsSync(each),
    )
    const rules = new IgnoreRules(ignoreFile === undefined ? '' : readFileSync(ignoreFile, 'utf8'))
    const secrets = new Set(
      without.filter((each) => existsSync(each)).map((each) => relative(folder, realpathSync(each)).replaceAll(sep, '/')),
    )
    const tree = await this.#local.addFolder(folder, {
      excludes: (each) => secrets.has(each) || rules.excludes(each),
      mayKeepBelow: (each) => rules.mayKeepBelow(each),
      advice: `list what the build does not need in ${ignoreFile ?? join(folder, '.dockerignore')}`,
    })
    this.#trees.add(tree)
    return tree
  }

  /** Reads a file or folder that tasks mount read-only. @throws as `addContext` */
  async addShipped(path: string): Promise<Omit<ShippedPath, 'Target'>> {
    const real = resolveExisting(path, 'the mounted path')
    const options = {
      // The history of a repository would change the service with each commit, and a web server would publish it.
      excludes: (each: string) => basename(each) === '.git',
      mayKeepBelow: () => false,
      // On the user's machine, the owner can read them. In the container they belong to root.
      readable: true,
      maxBytes: MAX_SHIPPED_BYTES,
      advice: 'mount a smaller part, copy the files into the image, or use a named volume',
    }
    const Subpath = statSync(real).isDirectory() ? '' : basename(real)
    const Context = await (Subpath === ''
      ? this.#local.addFolder(real, options)
      : this.#local.addFile(join(dirname(real), Subpath), Subpath, options))
    this.#trees.add(Context)
    return { Context, Subpath }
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

function resolveExisting(path: string, what: string): string {
  if (!existsSync(path)) throw invalidArgument('no-such-path', `${what} ${path} does not exist`)
  return realpathSync(path)
}

/** Returns the value of `ReleaseBuild.RegistryAuth`: the logins for Docker Hub and the registries that a build names. */
export function baseImageLogins(
  configDir: string,
  { Dockerfile, Args = {} }: Pick<ReleaseBuild, 'Dockerfile' | 'Args'>,
): Readonly<Record<string, string>> {
  const text = [...Dockerfile.split('\n').filter((line) => /^\s*(FROM|ARG)\s|\bfrom=/i.test(line)), ...Object.values(Args)]
  const domains = text.join('\n').match(/(?<![\w./:-])(localhost|[a-z\d-]+(\.[a-z\d-]+)+)(:\d+)?(?![\w.:-])/gi) ?? []
  return Object.fromEntries(
    [...new Set(['docker.io', ...domains])].flatMap((domain) => {
      const login = registryAuthOf(configDir, `${domain}/image`)
      return login === undefined ? [] : [[domain, login]]
    }),
  )
}
