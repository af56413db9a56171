/** Finds out where the packages for machines come from. */
import { existsSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { checkRepository } from '../../shared/api-types/maintenance.ts'
import { invalidArgument, messageOf, unavailable } from '../../shared/base/errors.ts'
import type { Cli, OptionValues } from '../command.ts'
import { pemFile } from '../swarm-spec.ts'

export interface Repository {
  readonly URL: string
  readonly Key: string
}

/** Has files, a repository, or nothing. */
export interface PackageSource {
  readonly files: readonly string[]
  readonly repository?: Repository | undefined
}

/**
 * Reads `--package`, `--repository` and `--key`. The key of the `known` repository is never fetched again.
 *
 * @throws invalid-argument `flag` for invalid or conflicting flags
 * @throws unavailable `repository` if the key cannot be fetched
 */
export async function readSource(cli: Cli, options: OptionValues, known?: Repository): Promise<PackageSource> {
  const { package: files = [], repository, key } = options as { package?: string[]; repository?: string; key?: string }
  if (files.length > 0 && repository !== undefined)
    throw invalidArgument('flag', 'give either --package or --repository')
  if (key !== undefined && repository === undefined) throw invalidArgument('flag', '--key needs --repository')
  for (const file of files)
    if (!statSync(file).isFile()) throw invalidArgument('flag', `--package takes a file, and ${file} is a directory`)
  if (repository === undefined) return { files }
  const URL = repository.replace(/\/+$/, '')
  checkRepository(URL, undefined)
  const Key = key === undefined ? (known?.URL === URL ? known.Key : await fetchKey(cli, URL)) : pemFile(key)
  checkRepository(URL, Key)
  return { files, repository: { URL, Key } }
}

async function fetchKey({ signal }: Cli, url: string): Promise<string> {
  if (!url.startsWith('https://'))
    throw invalidArgument(
      'flag',
      'anybody on the way could replace the key of an http:// repository: give its essaim.asc with --key',
    )
  try {
    // A redirect could lead to plain HTTP.
    const response = await fetch(`${url}/essaim.asc`, { signal, redirect: 'error' })
    if (!response.ok) throw new Error(`status ${response.status}`)
    return await response.text()
  } catch (error) {
    const reason = messageOf(error instanceof Error ? (error.cause ?? error) : error)
    throw unavailable('repository', `cannot fetch ${url}/essaim.asc: ${reason}; download it, and give it with --key`)
  }
}

export const isGiven = ({ files, repository }: PackageSource): boolean => files.length > 0 || repository !== undefined

/** Returns the repository of the release that this client is from, if it names one. */
export function readOwnSource(): PackageSource {
  const released = join(import.meta.dirname, 'repository.json')
  if (!existsSync(released)) return { files: [] }
  return { files: [], repository: JSON.parse(readFileSync(released, 'utf8')) as Repository }
}

/** Goes by the files' names. The machine checks the content. */
export function findFile({ files }: PackageSource, architecture: string): string | undefined {
  const named = files.find((file) => file.endsWith(`_${architecture}.deb`))
  return named ?? files.find((file) => !/_(amd64|arm64)\.deb$/.test(file))
}
