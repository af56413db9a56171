/** Converts the `Build` and the `Shipped` paths of a release's service into builds, and placeholders in its specs. */
import { BuildSpec } from '../../../proto/gen/objects.ts'
import type { ReleaseBuild, ReleaseContent, ReleaseService } from '../../shared/api-types/releases.ts'
import { SHIPPED_DOCKERFILE, toPlaceholder } from '../../shared/base/built-images.ts'
import { invalidArgument } from '../../shared/base/errors.ts'

type Json = ReleaseService['Spec']

/** The build node searches all output for each line. A bundle of all public certificates has about 3,500. */
const MAX_SECRET_LINES = 5_000

/**
 * Returns the services with placeholders for their images and with mounts for their shipped paths, and the builds that
 * replace the placeholders.
 *
 * @throws invalid-argument `bad-build`
 */
export function toBuilds(
  stack: string,
  sent: readonly ReleaseService[],
): {
  readonly services: readonly ReleaseService[]
  readonly builds: readonly BuildSpec[]
  readonly inputs: ReleaseContent['Inputs']
} {
  const inputs = new Map<string, ReleaseContent['Inputs'][string]>()
  const builds = new Map<string, BuildSpec>()
  const services = sent.map((each) => {
    const service = String(each.Spec['Name'])
    const { Build, Shipped = [] } = each
    // Arguments and secrets are left out: the Compose file has them.
    const files = Build && { Build: { Context: Build.Context, Dockerfile: Build.Dockerfile } }
    if (files !== undefined || Shipped.length > 0) inputs.set(service, { ...files, Shipped })
    const mounts = Shipped.map(({ Context, Subpath, Target }) => {
      const name = toPlaceholder(stack, `files-${Context.slice(7, 31)}`)
      const dockerfile = SHIPPED_DOCKERFILE
      if (!builds.has(name)) builds.set(name, BuildSpec.fromPartial({ name, service, context: Context, dockerfile }))
      return { Type: 'image', Source: name, Target, ReadOnly: true, ...(Subpath && { ImageOptions: { Subpath } }) }
    })
    let name: string | undefined
    if (Build !== undefined) {
      name = toPlaceholder(stack, service.startsWith(`${stack}_`) ? service.slice(stack.length + 1) : service)
      while (builds.has(name)) name += '-2'
      builds.set(name, toBuildSpec(name, service, Build))
    }
    return withPlaceholders(each, name, mounts)
  })
  return { services, builds: [...builds.values()], inputs: Object.fromEntries(inputs) }
}

function toBuildSpec(name: string, service: string, build: ReleaseBuild): BuildSpec {
  const secrets = Object.entries(build.Secrets ?? {}).map(([id, data]) => [id, Buffer.from(data, 'base64')] as const)
  const text = Buffer.concat(secrets.map(([, data]) => data)).toString('latin1')
  if (secrets.length + text.split(/[\r\n]+/, MAX_SECRET_LINES).length > MAX_SECRET_LINES)
    throw invalidArgument('bad-build', `service ${service}: Build.Secrets may have ${MAX_SECRET_LINES} lines in all`, {
      facts: { field: 'Build.Secrets' },
    })
  return {
    name,
    service,
    context: build.Context,
    dockerfile: build.Dockerfile,
    args: build.Args ?? {},
    target: build.Target ?? '',
    labels: build.Labels ?? {},
    platform: build.Platform ?? '',
    noCache: build.NoCache === true,
    pull: build.Pull === true,
    secrets: Object.fromEntries(secrets),
    registryAuth: build.RegistryAuth ?? {},
    extraHosts: build.ExtraHosts ?? [],
    noNetwork: build.Network === 'none',
    shmBytes: build.ShmSize ?? 0,
  }
}

const toObject = (value: unknown): Json => (typeof value === 'object' && value !== null ? (value as Json) : {})
const containerOf = (spec: Json): Json => toObject(toObject(spec['TaskTemplate'])['ContainerSpec'])

/** The steps of `pre_start` get the service's mounts, and its image unless they have one of their own. */
function withPlaceholders(service: ReleaseService, name: string | undefined, mounts: readonly Json[]): ReleaseService {
  if (name === undefined && mounts.length === 0) return service
  const named = containerOf(service.Spec)['Image']
  const change = (spec: Json): Json => {
    const container = containerOf(spec)
    const { Image, Mounts } = container
    const ContainerSpec = {
      ...container,
      Image: Image === named ? (name ?? Image) : Image,
      Mounts: [...(Array.isArray(Mounts) ? (Mounts as unknown[]) : []), ...mounts],
    }
    return { ...spec, TaskTemplate: { ...toObject(spec['TaskTemplate']), ContainerSpec } }
  }
  return { ...service, Spec: change(service.Spec), PreStart: (service.PreStart ?? []).map(change) }
}
