import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Metafile } from 'esbuild'

const ROOT = join(import.meta.dirname, '..')

/**
 * The content of dist/bundled.json: the directories of the npm packages in each bundle, such as `node_modules/yaml`.
 */
export type BundledPackages = Readonly<Record<'daemons' | 'client' | 'dashboard', readonly string[]>>

/** Returns the directories of the npm packages that esbuild has read, from the root of the repository. */
export function listBundledPackages({ inputs }: Metafile): readonly string[] {
  const directories = Object.keys(inputs).flatMap((path) => /(?:node_modules\/(?:@[^/]+\/)?[^/]+\/)+/.exec(path) ?? [])
  return [...new Set(directories)].map((directory) => directory.slice(0, -1)).sort()
}

/**
 * Returns the licences of the packages as one text, because most ask to be distributed with the code.
 * @throws if a package names no licence
 */
export function formatLicences(directories: readonly string[]): string {
  return [...new Set(directories)].map((directory) => formatLicence(join(ROOT, directory))).join('\n\n')
}

function formatLicence(directory: string): string {
  const read = (file: string): string => readFileSync(join(directory, file), 'utf8')
  const { name, license } = JSON.parse(read('package.json')) as { readonly name: string; readonly license?: string }
  const file = readdirSync(directory).find((each) => /^licen[cs]e/i.test(each))
  if (file !== undefined) return `${name}\n\n${read(file)}`
  if (license === undefined) throw new Error(`the build contains ${name}, which names no licence`)
  // Without a file of its own, the notice is usually at the end of the README.
  return `${name} (${license})\n\n${read('README.md')}`
}
