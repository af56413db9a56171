/** In Compose, a restart shows a container the edits of its mounted files. In a cluster, only a release sends them. */
import { Writable } from 'node:stream'
import { messageOf } from '../../shared/base/errors.ts'
import type { Cli } from '../command.ts'
import { stackParams } from '../stack/options.ts'
import { describeCopiedDirectories } from '../stack/release-commands.ts'
import { hasComposeFile } from './files.ts'
import { findServices, type OpenedProject } from './project.ts'

/**
 * Returns warnings if the local files of services differ from the deployed ones, or cannot be compared with them.
 * @param names as the Compose file has them. Without any, all services of the stack are compared
 */
export async function describeUnappliedChanges(
  cli: Cli,
  project: OpenedProject,
  names: readonly string[],
): Promise<readonly string[]> {
  const services = new Set(findServices(project, names).map(({ Spec }) => Spec.Name))
  if (services.size === 0) return []
  try {
    return hasComposeFile(project.source) ? await compare(cli, project, names, services) : []
  } catch (error) {
    const problem = 'WARNING: a restart sends no local files, and they could not be compared with the deployed ones:'
    return [problem, ...messageOf(error).split('\n')]
  }
}

async function compare(
  cli: Cli,
  { stack, source }: OpenedProject,
  names: readonly string[],
  services: ReadonlySet<unknown>,
): Promise<readonly string[]> {
  const { readProject } = await import('../stack/project.ts')
  // The remarks on the Compose file belong to a deployment.
  const stderr = new Writable({ write: (_chunk, _encoding, done) => done() }) as NodeJS.WriteStream
  const scope = { services: names, withDependencies: false }
  const { request } = await readProject({ ...cli, stderr }, stack, { resolveImage: 'changed' }, false, source, scope)
  const { Changes } = await cli
    .client()
    .call('POST /stacks/{name}/plan', { params: stackParams(stack), body: request, signal: cli.signal })

  const differences = Changes.flatMap(({ Kind, Name, Fields = [] }) => {
    const fields = new Set(Fields.map(({ Field }) => Field))
    return Kind === 'service' && services.has(Name) && fields.size > 0 ? `  ${Name}: ${[...fields].join(', ')}` : []
  })
  const warning =
    'WARNING: your local files differ from the deployed ones. A restart does not apply them, but "up -d" does:'
  const Services = request.Services.filter(({ Spec }) => services.has(Spec['Name']))
  return [
    ...(differences.length > 0 ? [warning, ...differences] : []),
    ...describeCopiedDirectories({ ...request, Services }),
  ]
}
