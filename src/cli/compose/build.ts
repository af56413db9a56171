/** `essaim compose build`: a release that makes images for the next `up` or `run`, and changes no service. */
import type { ReleaseBuild } from '../../shared/api-types/releases.ts'
import type { ComposeFile } from '../../shared/compose/load.ts'
import type { ProjectRelease } from '../../shared/compose/release.ts'
import { narrowRelease } from '../../shared/compose/selection.ts'
import type { Cli, CommandSpec, OptionValues } from '../command.ts'
import { REGISTRY_AUTH } from '../stack/options.ts'
import { deployProject } from '../stack/release-commands.ts'
import { openProject } from './project.ts'

export const build: CommandSpec = {
  name: 'build',
  arguments: '[service...]',
  help: 'Build images on the cluster, for the next "up" or "run"',
  options: [
    { flags: '--build-arg <NAME=value>', list: true, help: 'Set a build argument' },
    { flags: '--no-cache', help: 'Run every step again' },
    { flags: '--pull', help: 'Take the newest versions of the base images' },
    { flags: '-q, --quiet', help: 'Suppress the build output' },
    { flags: '--with-dependencies', help: 'Also build the services that these depend on' },
    REGISTRY_AUTH,
    // Compose accepts these for old scripts.
    ...['--compress', '--force-rm', '--parallel', '--progress <type>'].map((flags) => ({
      flags,
      help: 'Has no effect',
      hidden: true,
    })),
  ],
  unsupported: {
    '--builder': 'the node label essaim.builder=true chooses the nodes that build',
    '--push': 'the cluster sends the images to its nodes, without a registry',
    '--ssh': 'pass a key or a token with "secrets" under "build"',
  },
  async run(cli, services, options) {
    const project = await openProject(cli, options, 'use')
    const selection = { services, withDependencies: options['withDependencies'] === true }
    const adjust = (release: ProjectRelease) => toBuildRelease(cli, release, options)
    const scope = { ...selection, edit: withoutMounts, adjust }
    return deployProject(cli, { ...project, scope }, { ...options, resolveImage: 'always' })
  },
}

/** A build sends no mounted files, so it must not ask about them. */
function withoutMounts(file: ComposeFile): ComposeFile {
  const services = [...file.project.services].map(([key, service]) => [key, { ...service, volumes: [] }] as const)
  return { ...file, project: { ...file.project, services: new Map(services) } }
}

/** Keeps only the builds. The questions and checks concern services, so they wait for the deployment. */
function toBuildRelease(cli: Cli, release: ProjectRelease, options: OptionValues): ProjectRelease {
  const built = release.request.Services.flatMap(({ Spec, Build }) => {
    if (Build === undefined) return []
    return { Spec: { Name: Spec['Name'] }, Build: options['cache'] === false ? withoutCache(Build) : Build }
  })
  const { request, ...narrowed } = narrowRelease(release, built)
  const BuildArgs = parseBuildArgs(cli, (options['buildArg'] as string[] | undefined) ?? [])
  return { ...narrowed, checks: [], request: { ...request, Questions: [], BuildOnly: true, BuildArgs } }
}

function withoutCache(options: ReleaseBuild): ReleaseBuild {
  const Bases = options.Bases?.map((base) => ({ ...base, NoCache: true }))
  return { ...options, NoCache: true, ...(Bases && { Bases }) }
}

/** As in Docker, a name without a value takes that of the shell, if there is one. */
function parseBuildArgs({ env }: Cli, texts: readonly string[]): Record<string, string> {
  const entries = texts.flatMap((text) => {
    const [name = '', value = env[name]] = text.split(/=(.*)/s)
    return value === undefined ? [] : [[name, value] as const]
  })
  return Object.fromEntries(entries)
}
