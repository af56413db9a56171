/** The command `essaim status`, which docker does not have. */
import type { ClusterStatus, NodeDrain, Problem } from '../../shared/api-types/status.ts'
import type { CommandSpec } from '../command.ts'
import { describeNewerImages } from '../../shared/api-types/newer-images.ts'
import { describeStopped } from '../../shared/api-types/stops.ts'
import { renderListing, type Fields } from '../output/listing.ts'
import { LIST_FORMAT } from '../shared-options.ts'

const PROBLEM_FIELDS: Fields<Problem> = {
  ID: ['ID', ({ ID }) => ID],
  Severity: ['SEVERITY', ({ Severity }) => Severity],
  Kind: ['KIND', ({ Kind }) => Kind],
  Name: ['NAME', ({ Subject }) => Subject.Name],
  Message: ['MESSAGE', ({ Message }) => Message],
  Advice: ['ADVICE', ({ Advice }) => Advice],
  Services: ['SERVICES', ({ Services }) => Services.join()],
  Since: ['SINCE', ({ Since }) => Since ?? ''],
}

const count = (number: number, noun: string): string => `${number} ${noun}${number === 1 ? '' : 's'}`

function renderStatus({ Problems, Nodes, Services }: ClusterStatus): string {
  if (Problems.length === 0) return `No problems on ${count(Nodes, 'node')} with ${count(Services, 'service')}.\n`
  const indent = ' '.repeat(10)
  const blocks = Problems.map(({ Severity, Message, Advice, Services }) => {
    const affected = Services.length === 0 ? '' : `${indent}Affected: ${Services.join(', ')}\n`
    return `${Severity.toUpperCase().padEnd(indent.length)}${Message}\n${affected}${indent}${Advice}\n`
  })
  return blocks.join('\n')
}

function renderDrain({ Node, WaitsFor }: NodeDrain): string {
  const lines = [`The drain of ${Node} waits for:`, ...WaitsFor.map((wait) => `- ${wait}`)]
  return `${lines.join('\n')}\n\n`
}

const status: CommandSpec = {
  name: 'status',
  help: "List the cluster's problems; the exit status is 0 only if there is none",
  options: [LIST_FORMAT],
  async run(cli, _args, options) {
    const state = await cli.client().call('GET /status')
    const format = options['format'] as string | undefined
    const listing = { fields: PROBLEM_FIELDS, columns: '{{.Severity}}\t{{.Kind}}\t{{.Name}}\t{{.Message}}', format }
    if (state.Maintenance && !format) cli.stdout.write(`${state.Maintenance}\n\n`)
    if (!format) cli.stdout.write((state.Drains ?? []).map(renderDrain).join(''))
    cli.stdout.write(format ? renderListing(state.Problems, { ...listing, quiet: undefined }) : renderStatus(state))
    if (!format) for (const line of describeStopped(state.Stopped ?? [])) cli.stdout.write(`${line}\n`)
    if (!format) for (const each of state.NewerImages ?? []) cli.stderr.write(`${describeNewerImages(each)}\n`)
    if (state.Reminder && !format) cli.stderr.write(`${state.Reminder}\n`)
    return state.Problems.length === 0 ? 0 : 1
  },
}

export default [status]
