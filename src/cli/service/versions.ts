/** The command `essaim service history`, which docker does not have. */
import type { ServiceVersion } from '../../shared/api-types/history.ts'
import { hasOwnReleases, type Release } from '../../shared/api-types/releases.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import type { Cli, CommandSpec } from '../command.ts'
import { formatChange, formatLocalTime } from '../output/history.ts'
import { renderListing, type Fields } from '../output/listing.ts'
import { HISTORY_COLUMNS, HISTORY_FIELDS } from '../output/releases.ts'
import { LIST_FORMAT } from '../shared-options.ts'
import type { ServiceObject } from '../swarm-types.ts'

const FIELDS: Fields<ServiceVersion> = {
  Version: ['VERSION', ({ Number }) => String(Number)],
  Current: ['CURRENT', ({ Current }) => (Current ? '*' : '')],
  Time: ['TIME', ({ Time }) => formatLocalTime(Time)],
  User: ['USER', ({ User }) => User],
  Cause: ['CAUSE', ({ Cause }) => Cause],
  Image: ['IMAGE', ({ Image }) => Image.replace(/(@sha256:[\da-f]{12})[\da-f]+$/, '$1')],
  Changes: [
    'CHANGES',
    ({ Changes }) => Changes.map((change) => (change.Field === 'Image' ? 'Image' : formatChange(change))).join(', '),
  ],
}

/** Returns the releases of the service's stack, newest first. Empty if the service has a history of its own instead. */
export async function listOwnReleases(cli: Cli, { Spec }: ServiceObject): Promise<readonly Release[]> {
  const name = Spec.Labels?.[STACK_LABEL]
  const releases = name ? await cli.client().call('GET /stacks/{name}/releases', { params: { name } }) : []
  return hasOwnReleases(releases) ? releases : []
}

export const historyCommand: CommandSpec = {
  name: 'history',
  arguments: '<service>',
  help: 'List the last ten versions of a service (Essaim only)',
  options: [LIST_FORMAT],
  async run(cli, [reference = ''], options) {
    const format = options['format'] as string | undefined
    const service = await cli.client().call('GET /services/{id}', { params: { id: reference } })
    const releases = await listOwnReleases(cli, service)
    if (releases[0] !== undefined) {
      cli.stderr.write(`${reference} changes with the releases of the stack ${releases[0].Stack}:\n`)
      cli.stdout.write(renderListing(releases, { fields: HISTORY_FIELDS, columns: HISTORY_COLUMNS, format }))
      return 0
    }
    const versions = await cli.client().call('GET /services/{id}/versions', { params: { id: reference } })
    const columns = Object.keys(FIELDS)
      .map((name) => `{{.${name}}}`)
      .join('\t')
    cli.stdout.write(renderListing(versions, { fields: FIELDS, columns, format }))
    return 0
  },
}
