/** Decides what a volume gets from its directory of the project: its seed. See docs/design/volumes.md#seeds. */
import type { BuildOptions } from '../api-types/releases.ts'
import { MAX_SEED_FILES, UNTRACKED_CHOICES, type UntrackedChoice } from '../api-types/seeds.ts'
import { hasClass } from '../base/errors.ts'
import { SEEDS_LEVEL } from '../base/feature-level.ts'
import { parseDockerfile, predictPaths } from '../dockerfile/index.ts'
import { contextOf, type Upload } from './build-contexts.ts'
import { findImage } from './builds.ts'
import type { Conversion } from './conversion.ts'
import { chooseFiles, holdsDatabase, walkFiles, type SeedPaths, type DirectorySource } from './directory-files.ts'
import type { DirectoryVolume, DirectoryVolumes } from './directory-volumes.ts'
import { isRemote } from './files.ts'
import { hostPath } from './mounts.ts'
import { isEmpty, isInHome, overlap, useVolume, type ProjectMount } from './project-mounts.ts'
import type { RunningService } from './running.ts'
import type { VolumeSeed } from './schema.ts'
import { given } from './values.ts'

export interface DirectorySeed {
  /** `VolumeOptions.Seed`, without the images that the uploads become. Undefined if the cluster is too old. */
  readonly options: VolumeSeed | undefined
  readonly uploads: readonly Upload[]
}

export const UNTRACKED_EFFECTS: Readonly<Record<UntrackedChoice, string>> = {
  ship: 'send them with every release',
  copy: 'copy them once, into the new volume',
  skip: 'start without them',
}

const SOURCE_FILE = /\.([cm]?[jt]sx?|vue|svelte|py|rb|php|go|rs|java|kt|scala|cs|exs?|dart|swift|c|cpp)$/
const MAX_EXAMPLES = 3
const NO_FILES: SeedPaths = { shipped: [], copied: [] }

interface Subject {
  readonly conversion: Conversion
  readonly volume: DirectoryVolume
  readonly mounts: readonly ProjectMount[]
  /** The mount to which messages refer. */
  readonly first: ProjectMount
  readonly source: DirectorySource
  /** No complete release has used the volume yet. */
  readonly isNew: boolean
}

/** Records its refusals and warnings in the conversion. Call it once for each volume. */
export function planSeed(
  conversion: Conversion,
  volumes: DirectoryVolumes,
  volume: DirectoryVolume,
  fallback: ProjectMount,
): DirectorySeed {
  const mounts = volumes.mountsOf(volume)
  const first = mounts.find(({ name, isReadOnly }) => name === volume.name && !isReadOnly) ?? fallback
  const isOfDatabase = mounts.some((mount) => mount.name === volume.name && holdsDatabase(conversion, mount))
  const without = volumes.listInner(volume).map(({ path }) => path)
  const source = { path: volume.path, isOfDatabase, mounted: mounts.map(({ path }) => path), without }
  const isNew = !conversion.filledVolumes.includes(volume.volume)
  const subject = { conversion, volume, mounts, first, source, isNew }
  const exists = volumes.exists(volume)
  const { inspect } = conversion.file.directory
  if (inspect === undefined && !isInHome(volume))
    return { options: findSeeds([...conversion.running.values()], volume)[0], uploads: [] }
  if (!exists && (isInHome(volume) || isEmpty(inspect?.(volume.path))))
    conversion.check(first.place, 'no-files', volume.path)
  if (conversion.featureLevel < SEEDS_LEVEL) return withoutSeed(subject, exists)

  const choice = isInHome(volume) ? undefined : chooseUntracked(subject, exists)
  const files = isInHome(volume) ? NO_FILES : chooseFiles(conversion, source, { choice, isNew })
  const refusal = findFilesProblem(subject, files, exists)
  if (refusal !== undefined) conversion.refuse(first.place, refusal)
  else if (!exists) conversion.notePath(describeNewVolumes(files), volume.name)
  else if (files.copied.length > 0)
    conversion.warn(first.place, `${volume.name} is copied only if the volume ${volume.volume} is still empty`)
  const toUpload = (kind: 'seed' | 'copy', only: readonly string[]): readonly Upload[] =>
    only.length === 0 ? [] : [{ id: `${kind} ${volume.path}`, path: volume.path, kind, ignore: '', only }]
  return {
    options: given({ Directory: volume.name, Untracked: choice }),
    uploads: [...toUpload('seed', files.shipped), ...toUpload('copy', files.copied)],
  }
}

function findSeeds(services: readonly RunningService[], { volume }: DirectoryVolume): readonly VolumeSeed[] {
  const mounts = services.flatMap((service) => service.mounts).filter(({ Source }) => Source === volume)
  return mounts.flatMap(({ VolumeOptions }) => VolumeOptions?.Seed ?? []).filter((seed) => 'Directory' in seed)
}

function withoutSeed(subject: Subject, exists: boolean): DirectorySeed {
  const { conversion, volume, first } = subject
  const limit = "volumes get the project's files once all nodes run this version of Essaim"
  if (isInHome(volume) || isEmpty(conversion.file.directory.inspect?.(volume.path))) {
    if (!exists) conversion.notePath(describeNewVolumes(NO_FILES), volume.name)
  } else if (exists) conversion.warn(first.place, `the files in ${volume.name} are not sent, because ${limit}`)
  else conversion.refuse(first.place, `${volume.name} has files, and ${limit}; finish the upgrade, or add :ro`)
  return { options: undefined, uploads: [] }
}

/** Returns undefined if the question has never come up. */
function chooseUntracked(subject: Subject, exists: boolean): UntrackedChoice | undefined {
  const { conversion, volume, first, source, isNew } = subject
  const { running, earlier, untracked } = conversion
  const seeds = findSeeds([...running.values(), ...earlier], volume)
  const [stored] = seeds.flatMap(({ Untracked }) => UNTRACKED_CHOICES.filter((each) => each === Untracked))
  const checked = (choice: UntrackedChoice): UntrackedChoice => {
    if (choice === 'copy' && stored !== 'copy' && !isNew)
      conversion.warn(first.place, `${volume.name} is not copied, because the volume ${volume.volume} is in use`)
    return choice
  }
  const named = untracked.findNamed(volume.path)
  if (named !== undefined) return checked(named)
  // In a delegated stack, another user may have stored the choice, so it must not send files.
  const isDelegated = conversion.file.storedValues !== undefined
  const sendsFiles = stored === 'ship' || (stored === 'copy' && isNew)
  if (stored !== undefined && !(isDelegated && sendsFiles)) return stored

  const isLocal = (file: { isTracked: boolean; isPlaceholder: boolean }) => !file.isTracked && !file.isPlaceholder
  const examples = [...walkFiles(conversion, source, true).filter(isLocal).take(MAX_EXAMPLES)]
  if (examples.length === 0) return undefined
  const isData = examples.some(({ isOfDatabase }) => isOfDatabase)
  const names = examples.map(({ path }) => path).join(', ')
  const text =
    names === ''
      ? `${volume.name} is a directory that you cannot read`
      : `${volume.name} has ${isData ? 'a database, or other ' : ''}files that are not in git, such as ${names}`
  const choices = UNTRACKED_CHOICES.filter((each) =>
    each === 'copy' ? isNew : each === 'skip' || !source.isOfDatabase,
  )
  const answer = untracked.ask({ name: volume.name, path: volume.path, text, choices })
  if (answer !== undefined) return checked(answer)
  const options = choices.map((each) => `--untracked ${volume.name}=${each} (${UNTRACKED_EFFECTS[each]})`)
  conversion.refuse(first.place, findSourceCode(subject, exists, undefined) ?? `${text}; add ${options.join(', or ')}`)
  return 'skip'
}

function findFilesProblem(subject: Subject, { shipped, copied }: SeedPaths, exists: boolean): string | undefined {
  if (Math.max(shipped.length, copied.length) <= MAX_SEED_FILES) return findSourceCode(subject, exists, shipped)
  return `${subject.volume.name} has more than ${MAX_SEED_FILES} files; mount a smaller part, or ${useVolume(subject.first)}`
}

/**
 * Such a mount is for development. In production, it would hide what the build has made of the code.
 *
 * @param paths undefined to search all files of the directory
 */
function findSourceCode(subject: Subject, exists: boolean, paths: readonly string[] | undefined): string | undefined {
  const { conversion, volume, mounts, source } = subject
  const built = exists ? [] : mounts.filter((mount) => hidesBuild(conversion, mount))
  if (built.length === 0) return undefined
  const all =
    paths ??
    walkFiles(conversion, source, true)
      .take(MAX_SEED_FILES)
      .map(({ path }) => path)
  for (const path of all) {
    const mount = SOURCE_FILE.test(path) && built.find((each) => overlap(each.path, `${volume.path}/${path}`))
    if (mount)
      return `${mount.source} has source code, such as ${path}, which would hide the build of ${mount.service}; move this line to compose.override.yaml, or add :ro if the image lacks these files`
  }
  return undefined
}

/** Returns whether the service is built from the mounted directory, and its Dockerfile copies files to the target. */
function hidesBuild(conversion: Conversion, { service, path, target, isReadOnly }: ProjectMount): boolean {
  const written = conversion.services.get(service) ?? {}
  const context = contextOf(written)
  if (!written.build || isReadOnly || isRemote(context)) return false
  if (!overlap(path, hostPath(context, conversion.file.directory))) return false
  const { build } = findImage(conversion, service, written)
  const builds = build ? [build, ...(build.Bases ?? [])] : []
  return builds.flatMap(listDestinations).some((destination) => overlap(destination, target))
}

/** A Dockerfile with a mistake has none, and its build reports that. */
function listDestinations({ Dockerfile, Target = '', Args = {} }: BuildOptions): readonly string[] {
  try {
    return predictPaths(parseDockerfile(Dockerfile), { target: Target, args: Args }).destinations
  } catch (error) {
    if (hasClass(error, 'invalid-argument')) return []
    throw error
  }
}

function describeNewVolumes({ shipped, copied }: SeedPaths): string {
  const start = 'these directories become volumes'
  if (copied.length > 0) return `${start}, which start with a copy of their files`
  if (shipped.length === 0) return `${start}, which start without data`
  return `${start}, into which releases write their files. Updates then pause their services, but :ro avoids that`
}
