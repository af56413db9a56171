/** Finds the project of an `essaim compose` command, and the stack that runs it. */
import { hasCode, notFound } from '../../shared/base/errors.ts'
import type { ComposeFile } from '../../shared/compose/load.ts'
import { withoutDots } from '../../shared/compose/names.ts'
import { findProjectName } from '../../shared/compose/project-name.ts'
import type { Cli, OptionSpec, OptionValues } from '../command.ts'
import { describeCluster } from '../confirm.ts'
import { toComposePath } from '../stack/directory.ts'
import { checkName } from '../stack/options.ts'
import { readSource, type ProjectSource } from '../stack/source.ts'
import type { ServiceObject } from '../swarm-types.ts'
import { hasComposeFile, listInactiveKeys, listServiceKeys, loadForStack, withDeployedFiles } from './files.ts'
import { confirmOtherProject } from './identity.ts'
import { isJob, listServices, toServiceKey } from './replicas.ts'

/** The flags before the command's name. */
export const PROJECT_FLAGS: readonly OptionSpec[] = [
  { flags: '--env-file <file>', list: true, help: 'Read variables from this file instead of .env' },
  { flags: '-f, --file <file>', list: true, help: 'Path to a Compose file, or "-" to read from stdin' },
  { flags: '--profile <name>', list: true, help: 'Enable the services of a profile' },
  { flags: '--project-directory <path>', help: 'Where relative paths start (default: at the first Compose file)' },
  { flags: '-p, --project-name <stack>', help: 'Name of the project, which is the name of its stack' },
  // Scripts pass these to Compose. They do not change what a command does.
  ...['--ansi <when>', '--compatibility', '--parallel <int>', '--progress <type>'].map((flags) => ({
    flags,
    help: 'Has no effect',
    hidden: true,
  })),
]

export interface Project {
  /** The name of the project and of its stack. The stack may not exist yet. */
  readonly stack: string
  readonly source: ProjectSource
}

/** What a command does to the stack: `interrupt` stops processes, and `use` is anything else. */
export type Intent = 'use' | 'interrupt'

export interface OpenedProject extends Project {
  /** The services of the stack when the command began. */
  readonly services: readonly ServiceObject[]
  /** The user has named it with `-p`. */
  readonly isNamed: boolean
}

/**
 * Finds the project, and makes sure that its stack is the one that the user means. With `-p`, the user has said so.
 * A release is not checked for another project's stack here, because its plan asks that question.
 *
 * @throws the errors of `findProject` and `confirmOtherProject`
 */
export async function openProject(cli: Cli, options: OptionValues, intent: Intent): Promise<OpenedProject> {
  const { stack, source: named } = await findProject(cli, options)
  const services = await listServices(cli, stack)
  const source = intent === 'interrupt' && services.length > 0 ? await withDeployedFiles(cli, named, stack) : named
  if (intent === 'interrupt') cli.stderr.write(`Stack ${stack} on ${describeCluster(cli)}\n`)
  const isNamed = Boolean(options['projectName'])
  if (intent === 'interrupt' && !isNamed && services.length > 0)
    await confirmOtherProject(cli, source, { stack, services })
  return { stack, source, services, isNamed }
}

/**
 * Finds the project without asking the cluster.
 * @throws invalid-argument `compose-file`, `project-name`, `stack-name`
 */
export async function findProject(cli: Cli, options: OptionValues): Promise<Project> {
  return nameProject(await readProjectSource(cli, options), options)
}

/** Returns what the flags and the shell say about the project's files. */
export async function readProjectSource(cli: Cli, options: OptionValues): Promise<ProjectSource> {
  const name = options['projectName'] as string | undefined
  const profiles = options['profile'] as string[] | undefined
  const directory = options['projectDirectory'] as string | undefined
  const envFilesOfShell = cli.env['COMPOSE_ENV_FILES'] || undefined
  const envFiles = (options['envFile'] as string[] | undefined) ?? envFilesOfShell?.split(',')
  return {
    ...(await readSource(cli, options['file'] as string[] | undefined)),
    environment: {
      ...cli.env,
      ...(name && { COMPOSE_PROJECT_NAME: name }),
      ...(profiles && { COMPOSE_PROFILES: profiles.join(',') }),
    },
    envFiles: envFiles?.map((path) => toComposePath(path)),
    projectDirectory: directory && toComposePath(directory),
    fileFlag: '-f',
  }
}

/** @throws invalid-argument `compose-file`, `project-name`, `stack-name` */
export function nameProject(source: ProjectSource, options: OptionValues): Project {
  // `-p` accepts the name of any stack, even one that Compose would refuse.
  const stack = (options['projectName'] as string | undefined) || findProjectName(source.paths, source)
  checkName(stack)
  return { stack, source }
}

/** Converts the name of a service in the Compose file to its name in the cluster: `db` becomes `shop_db`. */
export const toServiceName = ({ stack }: Project, service: string): string => `${stack}_${withoutDots(service)}`

/**
 * Returns the stack's services with these names in the Compose file, or all of them if there are no names. It
 * leaves out a service that only the file has.
 *
 * @throws not-found `service-not-found` if neither the stack nor the file has a name
 */
export function findServices(project: OpenedProject, names: readonly string[]): readonly ServiceObject[] {
  if (names.length === 0) return project.services
  return [...new Set(names)].flatMap((name) => {
    const service = project.services.find(({ Spec }) => Spec.Name === toServiceName(project, name))
    if (service !== undefined) return service
    if (listServiceKeys(project.source).includes(withoutDots(name))) return []
    throw notFound('service-not-found', `no such service: ${name}`)
  })
}

/**
 * Returns the full names of the stack's services whose profiles are inactive. A command without service names leaves
 * them alone, because `up` would not start them again.
 *
 * @throws the errors of `listInactiveKeys`
 */
export async function listInactiveServices(cli: Cli, project: OpenedProject): Promise<readonly string[]> {
  const { stack, source, services, isNamed } = project
  const keys = await listInactiveKeys(cli, source, stack).catch((error: unknown) => {
    // As in Compose, `-p` reaches a project even from a directory whose file is broken.
    if (isNamed && source.paths.length === 0 && hasCode(error, 'compose-file')) return []
    throw error
  })
  const names = keys.map((key) => toServiceName(project, key))
  return names.filter((name) => services.some(({ Spec }) => Spec.Name === name))
}

/**
 * Returns the full names of the stack's services that the Compose files do not have. As in Compose, `-p` without `-f`
 * means the whole stack, because the directory's file may be that of another project.
 *
 * @throws invalid-argument `compose-file`
 */
export function listOrphans({ source, services, isNamed }: OpenedProject): readonly string[] {
  if ((isNamed && source.paths.length === 0) || !hasComposeFile(source)) return []
  const keys = listServiceKeys(source)
  // Steps of `pre_start` are jobs that the file does not name.
  const runsOnce = (service: ServiceObject): boolean =>
    isJob(service) && service.Spec.Labels?.['essaim.schedule'] === undefined
  const orphans = services.filter((service) => !runsOnce(service) && !keys.includes(toServiceKey(service)))
  return orphans.map(({ Spec }) => Spec.Name)
}

/**
 * Loads the Compose files with the stack's variables, to look at them. A release needs `readProject` instead.
 * @throws invalid-argument `compose-file`
 */
export async function loadProject(cli: Cli, { stack, source }: Project): Promise<ComposeFile> {
  return (await loadForStack(cli, await withDeployedFiles(cli, source, stack), stack)).file
}
