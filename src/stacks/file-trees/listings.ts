/** Lists the files of a project's read-only mounts, so that a plan can compare them with those that run. */
import { hash } from 'node:crypto'
import { PLACEHOLDER_FILES } from '../../shared/api-types/releases.ts'
import type { ReleaseRequest, ShippedListing, ShippedPath } from '../../shared/api-types/releases.ts'
import { DIRECTORY_ENTRY } from '../../shared/api-types/seeds.ts'
import { hasCode } from '../../shared/base/errors.ts'
import { basename, relative } from '../../shared/compose/files.ts'
import type { Upload } from '../../shared/compose/release.ts'
import type { LocalTrees } from './local.ts'
import { listFiles } from './project.ts'

/** Each release stores its listings. This is enough for about a thousand files. */
const MAX_LISTINGS_LENGTH = 64 << 10

export interface ListedProject {
  readonly workingDir: string
  readonly uploads: readonly Upload[]
  /** The trees of the uploads, by their ids. */
  readonly digests: ReadonlyMap<string, string>
  /** Says whether git tracks a file of a mounted directory, given its absolute path. */
  readonly isTracked: (path: string) => boolean
  /** Says whether a single mounted file is not in git. */
  readonly isLocal: (path: string) => boolean
}

/** Gives each read-only mount its `Listing`. The request's `Context` fields must still have the ids of the uploads. */
export function withListings(request: ReleaseRequest, local: LocalTrees, project: ListedProject): ReleaseRequest {
  const mounts = request.Services.flatMap(({ Shipped = [] }) => Shipped).filter(({ Seed }) => Seed === undefined)
  const maxLength = MAX_LISTINGS_LENGTH / mounts.length
  const uploads = project.uploads.filter(({ kind }) => kind === 'file' || kind === 'directory')
  const listings = new Map(uploads.map((upload) => [upload.id, toListing(local, project, upload, maxLength)]))
  const withListing = (path: ShippedPath): ShippedPath => {
    const Listing = listings.get(path.Context)
    return Listing ? { ...path, Listing } : path
  }
  const Services = request.Services.map((service) =>
    service.Shipped ? { ...service, Shipped: service.Shipped.map(withListing) } : service,
  )
  return { ...request, Services }
}

function toListing(local: LocalTrees, project: ListedProject, upload: Upload, maxLength: number): ShippedListing {
  const entries = listFiles(local, project.digests.get(upload.id) ?? '', '')
  const files = entries.filter(([, entry]) => entry !== DIRECTORY_ENTRY)
  const { tracked = [], untracked = [] } = Object.groupBy(files, ([path]) =>
    isUntracked(project, upload, path) ? 'untracked' : 'tracked',
  )
  let length = 0
  const takeRoom = (file: readonly string[]): boolean => {
    if (length >= maxLength) return false
    length += JSON.stringify(file).length
    return true
  }
  const Untracked = untracked.filter(takeRoom)
  const Tracked = tracked.filter(takeRoom)
  return {
    Name: relative(project.workingDir, upload.path),
    Untracked,
    Tracked,
    IsComplete: Untracked.length + Tracked.length === files.length,
    UntrackedDigest: hash('sha256', JSON.stringify(untracked)),
  }
}

function isUntracked({ isTracked, isLocal }: ListedProject, upload: Upload, path: string): boolean {
  if (upload.kind === 'file') return isLocal(upload.path)
  // Nobody misses a `.DS_Store`.
  if (PLACEHOLDER_FILES.includes(basename(path))) return false
  try {
    return !isTracked(`${upload.path}/${path}`)
  } catch (error) {
    // The whole directory is sent anyway. Git's answer matters only if a file changes, and then the release asks.
    if (hasCode(error, 'git-failed')) return true
    throw error
  }
}
