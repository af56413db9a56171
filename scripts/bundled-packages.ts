import type { Metafile } from 'esbuild'

/** The content of dist/bundled.json: the folders of the npm packages in each bundle, such as `node_modules/yaml`. */
export type BundledPackages = Readonly<Record<'daemons' | 'client' | 'dashboard', readonly string[]>>

/** Returns the folders of the npm packages that esbuild has read, from the root of the repository. */
export function listBundledPackages({ inputs }: Metafile): readonly string[] {
  const folders = Object.keys(inputs).flatMap((path) => /(?:node_modules\/(?:@[^/]+\/)?[^/]+\/)+/.exec(path) ?? [])
  return [...new Set(folders)].map((folder) => folder.slice(0, -1)).sort()
}
