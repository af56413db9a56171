/** Converts the steps of `pre_start` to jobs. Follows compose-spec, 05-services.md. */
import { fitKey } from '../releases/fit-name.ts'
import { isSameImage } from '../syntax/image-reference.ts'
import { splitCommand } from './commands.ts'
import { networksOf } from './names.ts'
import type { ComposeService } from './schema.ts'
import { mapValues } from './values.ts'

/** Returns the keys that a step gets from its service. It reaches what its service reaches, and has the same files. */
function inherit(service: ComposeService): ComposeService {
  const { placement, resources } = service.deploy ?? {}
  return {
    volumes: service.volumes,
    secrets: service.secrets,
    configs: service.configs,
    env_file: service.env_file,
    dns: service.dns,
    dns_search: service.dns_search,
    dns_opt: service.dns_opt,
    extra_hosts: service.extra_hosts,
    logging: service.logging,
    mem_limit: service.mem_limit,
    cpus: service.cpus,
    pids_limit: service.pids_limit,
    // The service's names must not lead to a step.
    networks: mapValues(networksOf(service), (settings) => ({ ...settings, aliases: [] })),
    deploy: { placement: { constraints: placement?.constraints }, resources: { limits: resources?.limits } },
  }
}

/**
 * Returns each step as a service, by its name.
 *
 * @param service with the image that it gets in the release
 * @param writtenImage its `image` in the file
 */
export function toSteps(
  stack: string,
  name: string,
  service: ComposeService,
  writtenImage: string | undefined,
): readonly (readonly [string, ComposeService])[] {
  const inherited = inherit(service)
  return (service.pre_start ?? []).map((step, index) => {
    const { image, command } = step
    const hasOwnImage = Boolean(image) && !isSameImage(image, writtenImage)
    const job: ComposeService = {
      ...inherited,
      image: hasOwnImage ? image : service.image,
      command: typeof command === 'string' ? splitCommand(command).words : command,
      user: step.user ?? (image ? undefined : service.user),
      privileged: step.privileged,
      working_dir: step.working_dir ?? service.working_dir,
      environment: { ...service.environment, ...step.environment },
      healthcheck: { disable: true },
      deploy: { ...inherited.deploy, mode: 'replicated-job', restart_policy: { condition: 'none' } },
    }
    return [fitKey(stack, `${name}-pre-start-${index + 1}`), job]
  })
}
