/** Turns the flags of `essaim compose up` into changes of the project and of its release. */
import type { ReleaseRequest, ReleaseService } from '../../shared/api-types/releases.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { ComposeFile } from '../../shared/compose/load.ts'
import { withoutDots } from '../../shared/compose/names.ts'
import type { ProjectRelease } from '../../shared/compose/release.ts'
import { toClusterName } from '../../shared/compose/cluster-name.ts'
import { requireService } from '../../shared/compose/selection.ts'
import type { OptionValues } from '../command.ts'
import { parseSeconds } from '../stack/stops.ts'

export const PULL_POLICIES: readonly string[] = ['always', 'missing', 'never', 'policy']

/** @throws invalid-argument `flag` */
export function checkUpFlags(options: OptionValues): void {
  const { build, skipsBuild, recreate, forceRecreate, alwaysRecreateDeps, scale, pull, timeout } = options
  if (build === true && skipsBuild === true) throw invalidArgument('flag', '--build and --no-build are incompatible')
  if (recreate === false && (forceRecreate === true || alwaysRecreateDeps === true))
    throw invalidArgument('flag', '--no-recreate is incompatible with --force-recreate and --always-recreate-deps')
  if (recreate === false && scale !== undefined)
    throw invalidArgument('flag', 'to scale a service without its other changes, use "essaim service scale"')
  if (!PULL_POLICIES.includes(String(pull)))
    throw invalidArgument('flag', `--pull must be one of ${PULL_POLICIES.join(', ')}, not "${String(pull)}"`)
  if (typeof timeout === 'string') parseSeconds(timeout)
  parseScales(options)
}

function parseScales(options: OptionValues): readonly (readonly [service: string, replicas: number])[] {
  return ((options['scale'] as string[] | undefined) ?? []).map((text) => {
    const [, service, replicas] = /^([^=]+)=(\d{1,15})$/.exec(text) ?? []
    if (service === undefined) throw invalidArgument('flag', `--scale must be SERVICE=NUMBER, not "${text}"`)
    return [service, Number(replicas)]
  })
}

/** @throws not-found `service-not-found`; invalid-argument `flag` */
export function withScales(file: ComposeFile, options: OptionValues): ComposeFile {
  const services = new Map(file.project.services)
  for (const [name, replicas] of parseScales(options)) {
    const service = requireService(file, name)
    // Adding `deploy.replicas` would also change when the service is restarted.
    const scaled =
      service.deploy?.replicas === undefined ? { scale: replicas } : { deploy: { ...service.deploy, replicas } }
    services.set(withoutDots(name), { ...service, ...scaled })
  }
  return { ...file, project: { ...file.project, services } }
}

export interface UpCommand {
  readonly stack: string
  /** The services on the command line. */
  readonly names: readonly string[]
  readonly options: OptionValues
}

/** @throws invalid-argument `flag` */
export function withUpFlags(release: ProjectRelease, file: ComposeFile, command: UpCommand): ProjectRelease {
  const { stack, names, options } = command
  const { forceRecreate, alwaysRecreateDeps, timeout } = options
  const named = names.map((name) => toClusterName(file, stack, name))
  const mustRecreate = (name: string): boolean => {
    const isDependency = named.length > 0 && !named.includes(name)
    return (isDependency ? alwaysRecreateDeps : forceRecreate) === true
  }
  const Services = release.request.Services.map((service): ReleaseService => ({
    ...service,
    ...(mustRecreate(String(service.Spec['Name'])) && { Recreate: true }),
    ...toPullPolicy(options),
  }))
  const stopping = typeof timeout === 'string' ? { StopTimeout: parseSeconds(timeout) } : {}
  return { ...release, request: { ...release.request, Services, Rebuild: chooseRebuild(options), ...stopping } }
}

/** Returns what `--pull` puts in the place of each service's `pull_policy`. */
export function toPullPolicy({ pull }: OptionValues): Pick<ReleaseService, 'PullPolicy'> {
  return pull === 'missing' || pull === 'never' ? { PullPolicy: 'missing' } : {}
}

function chooseRebuild({ build, skipsBuild }: OptionValues): NonNullable<ReleaseRequest['Rebuild']> {
  if (skipsBuild === true) return 'never'
  return build === true ? 'changed' : 'changed-files'
}
