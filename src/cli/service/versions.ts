/** The command `essaim service history`, which docker does not have. */
import type { ServiceVersion } from '../../shared/api-types/history.ts'
import type { CommandSpec } from '../command.ts'
import { formatChange, formatLocalTime } from '../output/history.ts'
import { renderListing, type Fields } from '../output/listing.ts'
import { LIST_FORMAT } from '../shared-options.ts'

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

export const historyCommand: CommandSpec = {
  name: 'history',
  arguments: '<service>',
  help: 'List the last ten versions of a service (Essaim only)',
  options: [LIST_FORMAT],
  async run(cli, [reference = ''], options) {
    const versions = await cli.client().call('GET /services/{id}/versions', { params: { id: reference } })
    const columns = Object.keys(FIELDS)
      .map((name) => `{{.${name}}}`)
      .join('\t')
    cli.stdout.write(renderListing(versions, { fields: FIELDS, columns, format: options['format'] as string }))
    return 0
  },
}
