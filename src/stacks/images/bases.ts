/** Chooses the versions of a build's base images. See docs/design/tags.md#base-images. */
import type { BuildStep } from '../../../proto/gen/builds.ts'
import { DATABASES } from '../../shared/api-types/known-databases.ts'
import { hasCode, messageOf } from '../../shared/base/errors.ts'
import { digestIn, isClusterImage, repositoryOf } from '../../shared/syntax/image-reference.ts'
import type { ImageParts } from './parts.ts'

export interface ChosenBase {
  /** With its digest. */
  readonly reference: string
  /** A sentence for the user, if a newer version may exist. */
  readonly warning?: string
}

type BaseParts = Pick<ImageParts, 'names' | 'clock'> & { readonly peers: Pick<ImageParts['peers'], 'askAll'> }
type BaseBuild = Pick<BuildStep, 'deployer' | 'knownBases' | 'chosenBases' | 'isDatabase' | 'parents' | 'spec'> & {
  readonly signal: AbortSignal
}

/** A build that has an earlier version waits this long for the registry. It may be a hotfix. */
const REGISTRY_TIMEOUT_MS = 5_000
const FIND_TIMEOUT_MS = 3_000

const findEntry = (entries: Readonly<Record<string, string>>, name: string): string | undefined =>
  Object.hasOwn(entries, name) ? entries[name] : undefined

/**
 * Returns the current version of a base image, with the permissions of the release's user. A database keeps its version
 * until a build has `pull`.
 *
 * @throws the errors of `findInRegistry` if there is no earlier version, or if the build has `pull`
 */
export async function chooseBase(parts: BaseParts, build: BaseBuild, name: string, login: string): Promise<ChosenBase> {
  const { names } = parts
  const { deployer, spec, signal } = build
  const findUsable = async (versions: BaseBuild['knownBases']): Promise<string | undefined> => {
    const version = findEntry(versions, name)
    return version !== undefined && (await names.mayReuse(deployer, version, login, signal)) ? version : undefined
  }
  const settled = findEntry(build.parents, name) ?? (await findUsable(build.chosenBases))
  if (settled !== undefined) return { reference: settled }
  if (spec?.pull === true) return { reference: await names.findInRegistry(deployer, name, login, signal) }

  const onManagers = await names.findOnManagers(deployer, name, signal)
  if (onManagers?.isPulled === false) return { reference: onManagers.reference }
  const earlier = (await findUsable(build.knownBases)) ?? onManagers?.reference
  if (earlier === undefined) return { reference: await names.findInRegistry(deployer, name, login, signal) }

  const isDatabase = build.isDatabase || DATABASES.some(({ image }) => image.test(repositoryOf(name)))
  if (isDatabase || name.includes('@') || isClusterImage(earlier)) return { reference: earlier }
  const current = await findCurrent(parts, build, { name, login, earlier })
  const isUnchanged = current.warning === undefined && digestIn(current.reference) === digestIn(earlier)
  return isUnchanged || (await wasLoaded(parts, earlier, signal)) ? { reference: earlier } : current
}

async function findCurrent(
  { names, clock }: BaseParts,
  { deployer, signal }: BaseBuild,
  { name, login, earlier }: Readonly<Record<'name' | 'login' | 'earlier', string>>,
): Promise<ChosenBase> {
  const timeout = new AbortController()
  const timer = clock.after(REGISTRY_TIMEOUT_MS, () => timeout.abort())
  try {
    return { reference: await names.findInRegistry(deployer, name, login, AbortSignal.any([signal, timeout.signal])) }
  } catch (error) {
    signal.throwIfAborted()
    if (!timeout.signal.aborted && !hasCode(error, 'no-base-image')) throw error
    const reason = timeout.signal.aborted ? 'its registry does not respond' : messageOf(error)
    return { reference: earlier, warning: `the base image ${name} keeps its earlier version: ${reason}` }
  } finally {
    timer.clear()
  }
}

/**
 * Returns whether an image was built or loaded in the cluster. Its name is gone with the manager that had it, and a
 * stranger may own that name in a registry.
 */
async function wasLoaded({ peers }: BaseParts, reference: string, signal: AbortSignal): Promise<boolean> {
  const responses = await peers.askAll('images.find', { reference }, { signal, timeoutMs: FIND_TIMEOUT_MS })
  const copies = responses.flatMap(({ reply }) => reply?.image ?? [])
  return copies.length > 0 && !copies.some(({ isPulled }) => isPulled)
}
