/** Converts the responses for images to the client's API version. */
import type { ImageConfig, ImageInspect, ImageSummary } from '../../shared/api-types/images.ts'
import { omitEmpty } from '../convert/json.ts'
import type { ApiVersion } from '../route.ts'
import { fieldsIn, type FieldVersions } from './fields.ts'

export const LAST_WITH_CONTAINER_CONFIG = 44

export function imageSummaryFor(version: ApiVersion, image: ImageSummary): object {
  const hasNames = (image.RepoTags ?? []).length > 0 || (image.RepoDigests ?? []).length > 0
  return {
    ...fieldsIn(version, image, { Descriptor: { since: 48 } }),
    ...(version < 43 && !hasNames && { RepoTags: ['<none>:<none>'], RepoDigests: ['<none>@<none>'] }),
    ...(version < 44 && { VirtualSize: image.Size }),
  }
}

const INSPECT: FieldVersions<ImageInspect> = {
  Container: { removedIn: 45 },
  ContainerConfig: { removedIn: 45 },
  Descriptor: { since: 48 },
  Identity: { since: 53 },
}

export function imageFor(version: ApiVersion, image: ImageInspect): object {
  const omitted =
    version < 52 ? [] : (['Parent', 'Comment', 'DockerVersion', 'Author'] as const).filter((key) => image[key] === '')
  return {
    ...fieldsIn(version, image, INSPECT),
    ...Object.fromEntries(omitted.map((key) => [key, undefined])),
    ...(version < 44 && { VirtualSize: image.Size, Created: image.Created ?? '0001-01-01T00:00:00Z' }),
    // Many images have no `ContainerConfig`. Use the image's config instead, because Compose 1 reads the image's
    // volumes from this field when it recreates a container.
    ...(version <= LAST_WITH_CONTAINER_CONFIG && {
      ContainerConfig: configFor(version, image.ContainerConfig ?? image.Config ?? {}),
    }),
    Config: configFor(version, image.Config ?? {}),
  }
}

/** Before API 1.52, these fields of a config are also sent when they are empty. */
const EMPTY_CONFIG = {
  User: '',
  Env: null,
  Cmd: null,
  Volumes: null,
  WorkingDir: '',
  Entrypoint: null,
  OnBuild: null,
  Labels: null,
}

/** Before API 1.50, an image's config also has these fields of a container's config. */
const CONTAINER_FIELDS = {
  Hostname: '',
  Domainname: '',
  AttachStdin: false,
  AttachStdout: false,
  AttachStderr: false,
  Tty: false,
  OpenStdin: false,
  StdinOnce: false,
  Image: '',
  NetworkDisabled: undefined,
  MacAddress: undefined,
  StopTimeout: undefined,
}

function configFor(version: ApiVersion, config: ImageConfig): object {
  if (version < 50) return { ...CONTAINER_FIELDS, ...EMPTY_CONFIG, ...config }
  const own = Object.fromEntries(
    Object.entries(config).filter(([key, value]) => value !== null && !(key in CONTAINER_FIELDS)),
  )
  return version < 52 ? { ...EMPTY_CONFIG, ...own } : omitEmpty(own)
}
