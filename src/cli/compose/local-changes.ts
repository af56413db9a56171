/**
 * In Compose, a container sees the edits of its mounted files, so users restart it, signal it, or check the files with
 * `exec`. In a cluster, only a release sends them.
 */
import { Writable } from 'node:stream'
import type { ReleaseChange, ReleaseRequest } from '../../shared/api-types/releases.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { containerOf } from '../../shared/compose/specs.ts'
import { formatCommand } from '../../shared/syntax/shell.ts'
import type { Cli } from '../command.ts'
import { stackParams } from '../stack/options.ts'
import { hasComposeFile } from './files.ts'
import type { OpenedProject } from './project.ts'

/**
 * Returns warnings if the local files of services differ from the deployed ones, or cannot be compared with them.
 * @param services as the Compose file names them. Without any, all services are compared
 * @param remindsOfCopies also names the directories whose untracked files cannot be compared
 */
export async function describeUnappliedChanges(
  cli: Cli,
  project: OpenedProject,
  services: readonly string[],
  { remindsOfCopies = true } = {},
): Promise<readonly string[]> {
  try {
    if (!hasComposeFile(project.source)) return []
    const body = await readRequest(cli, project, services)
    const params = stackParams(project.stack)
    const { Changes } = await cli.client().call('POST /stacks/{name}/plan', { params, body, signal: cli.signal })
    const reminders = remindsOfCopies ? describeUnsentDirectories(project.stack, body) : []
    return [...describeDifferences(Changes), ...reminders]
  } catch (error) {
    return [
      'WARNING: your local files may differ from the deployed ones, and this command does not send them.',
      'To change a file in a volume, use "essaim compose cp". For other changes, use "up -d", which would now report:',
      ...messageOf(error)
        .split('\n')
        .map((line) => `  ${line}`),
    ]
  }
}

async function readRequest(
  cli: Cli,
  { stack, source }: OpenedProject,
  services: readonly string[],
): Promise<ReleaseRequest> {
  const { readProject } = await import('../stack/project.ts')
  // The remarks on the Compose file belong to a deployment.
  // eslint-disable-next-line @typescript-eslint/no-unsafe-class-instance-assignment -- nor is a redirected process.stderr a terminal
  const stderr = new Writable({ write: (_chunk, _encoding, done) => done() }) as NodeJS.WriteStream
  const scope = { services, withDependencies: false }
  const { request } = await readProject({ ...cli, stderr }, stack, { resolveImage: 'changed' }, false, source, scope)
  return request
}

function describeDifferences(changes: readonly ReleaseChange[]): readonly string[] {
  const differences = changes.flatMap(({ Action, Kind, Name, Fields = [] }) => {
    const fields = [...new Set(Fields.map(({ Field }) => Field))]
    return Action === 'update' && Kind === 'service' && fields.length > 0 ? `  ${Name}: ${fields.join(', ')}` : []
  })
  if (differences.length === 0) return []
  const warning = 'WARNING: your local files differ from the deployed ones. The containers get yours only with "up -d":'
  return [warning, ...differences]
}

/** The untracked files of these directories belong to production, so no plan shows an edit of the local copy. */
function describeUnsentDirectories(stack: string, { Services }: ReleaseRequest): readonly string[] {
  return Services.flatMap(({ Spec }) => {
    const service = String(Spec['Name']).replace(`${stack}_`, '')
    return (containerOf(Spec).Mounts ?? []).flatMap(({ Target = '', VolumeOptions }) => {
      const { Directory = '', Untracked } = VolumeOptions?.Seed ?? {}
      if (Untracked !== 'copy' && Untracked !== 'skip') return []
      const command = formatCommand(['essaim', 'compose', 'cp', 'FILE', `${service}:${Target}`])
      return `Your edits of untracked files in ${Directory} do not reach its volume. To send one, use "${command}"`
    })
  })
}
