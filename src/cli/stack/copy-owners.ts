/** Says who will own the files that a new volume gets as a copy. */
import type { Mount } from '../../shared/api-types/containers.ts'
import type { CopyAttributes } from '../../shared/api-types/copies.ts'
import type { ReleaseRequest } from '../../shared/api-types/releases.ts'

interface MountingService {
  readonly Name?: string
  readonly TaskTemplate?: { readonly ContainerSpec?: { readonly User?: string; readonly Mounts?: readonly Mount[] } }
}

const MAX_SHOWN_OWNERS = 5
const ROOT_USER = /^(0|root)(:|$)/

/** Returns one sentence for each writable mount of a copy. @param copies by the digests of their trees */
export function describeCopyOwners(
  { Services }: ReleaseRequest,
  copies: ReadonlyMap<string, CopyAttributes>,
): readonly string[] {
  const sentences = Services.flatMap(({ Spec, Shipped = [] }) => {
    const { Name = '', TaskTemplate } = Spec as MountingService
    const { User = '', Mounts = [] } = TaskTemplate?.ContainerSpec ?? {}
    return Shipped.flatMap(({ Context, Target }) => {
      const copy = copies.get(Context)
      const mount = Mounts.find((each) => each.Target === Target)
      if (copy === undefined || mount === undefined || mount.ReadOnly === true) return []
      const subject = `the copy of ${mount.VolumeOptions?.Seed?.Directory ?? Target}`
      if (!copy.isPersonal) return `${subject} keeps its owners: ${formatOwners(copy)}`
      return `${subject} will belong to ${describeNewOwner(Name, User, Target)}`
    })
  })
  return [...new Set(sentences)]
}

function formatOwners({ files }: CopyAttributes): string {
  const owners = [...new Set(files.map(({ uid, gid }) => `${uid}:${gid}`))]
  const shown = owners.slice(0, MAX_SHOWN_OWNERS).join(', ')
  return owners.length > MAX_SHOWN_OWNERS ? `${shown} and ${owners.length - MAX_SHOWN_OWNERS} more` : shown
}

/** The image may not be built or pulled yet, so only the node can look up its ids. */
function describeNewOwner(service: string, user: string, target: string): string {
  if (user === '') return `the user of ${service}, or if that is root, to the owner of ${target} in its image`
  return ROOT_USER.test(user) ? `the owner of ${target} in the image of ${service}` : `${user}, the user of ${service}`
}
