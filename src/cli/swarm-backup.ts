/**
 * The commands `essaim swarm snapshot`, which saves the cluster in an encrypted file, and `restore`, which creates a
 * new cluster from it.
 */
import { randomBytes } from 'node:crypto'
import { createReadStream, statSync } from 'node:fs'
import type { Writable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { invalidArgument, messageOf } from '../shared/base/errors.ts'
import { AUTOMATION_PAUSED_TEXT } from '../shared/volumes/restore-notices.ts'
import type { CommandSpec, OptionValues } from './command.ts'
import { writeOutput } from './output-file.ts'
import { Flags } from './parse/given-flags.ts'
import { readTextFile } from './text-files.ts'

const KEY_OPTION = { flags: '--key-file <file>', help: 'File with the key of the backup (SWMBAK-1-...)' }

function keyOf(options: OptionValues): string | undefined {
  const file = options['keyFile']
  if (typeof file !== 'string') return undefined
  try {
    return readTextFile(file).trim()
  } catch (error) {
    throw invalidArgument('key-file', `cannot read the key of the backup: ${messageOf(error)}`)
  }
}

export const snapshot: CommandSpec = {
  name: 'snapshot',
  help: 'Save the state of the swarm in an encrypted file',
  options: [
    { flags: '-o, --output <file>', help: 'Write to a file, instead of STDOUT' },
    { ...KEY_OPTION, help: `${KEY_OPTION.help}; by default a new key is generated and printed` },
  ],
  async run(cli, _args, options) {
    const output = options['output'] as string | undefined
    if (output === undefined && cli.stdout.isTTY)
      throw invalidArgument('snapshot', 'cowardly refusing to save to a terminal. Use the -o flag or redirect')
    const given = keyOf(options)
    if (given === undefined && output !== undefined && statSync(output, { throwIfNoEntry: false })?.isFile()) {
      const ways = 'remove it, or keep its key with --key-file'
      throw invalidArgument('snapshot', `${output} exists, and a new backup would get another key: ${ways}`)
    }
    const key = given ?? `SWMBAK-1-${randomBytes(32).toString('base64').replaceAll('=', '')}`
    const response = await cli
      .client()
      .download('POST /swarm/snapshot', { headers: { 'X-Essaim-Backup-Key': key }, signal: cli.signal })
    await (output === undefined
      ? pipeline(response, cli.stdout as Writable, { end: false })
      : writeOutput(response, output))
    if (given === undefined) {
      cli.stderr.write(
        `The backup is encrypted with this key. You need it to restore the swarm. Store it separately from the file:\n\n    ${key}\n`,
      )
    }
    return 0
  },
}

export const restore: CommandSpec = {
  name: 'restore',
  arguments: '<file>',
  help: 'Restore a lost swarm from a backup, with this node as its only manager',
  options: [
    KEY_OPTION,
    { flags: '--advertise-addr <address>', help: 'Advertised address (format: "<ip|interface>[:port]")' },
    {
      flags: '--data-path-addr <address>',
      help: 'Address or interface to use for data path traffic (format: "<ip|interface>")',
    },
    {
      flags: '--listen-addr <address>',
      help: 'Listen address (format: "<ip|interface>[:port]")',
      default: '0.0.0.0:2377',
    },
  ],
  async run(cli, [file = ''], options) {
    const key = keyOf(options)
    if (key === undefined) throw invalidArgument('key-file', 'the key of the backup is required: --key-file')
    const source = createReadStream(file)
    // Open the file before sending any request, so that a wrong file name is reported first.
    await new Promise<void>((resolve, reject) => {
      source.once('open', () => resolve())
      source.once('error', (error) => reject(invalidArgument('file', messageOf(error))))
    })
    const flags = new Flags(options)
    const nodeId = await cli.client().call('POST /swarm/restore', {
      query: {
        listenAddr: flags.text('listen-addr'),
        advertiseAddr: flags.text('advertise-addr'),
        dataPathAddr: flags.text('data-path-addr'),
      },
      headers: { 'X-Essaim-Backup-Key': key },
      contentType: 'application/octet-stream',
      stream: source,
      signal: cli.signal,
    })
    cli.stdout.write(`Swarm restored: current node (${nodeId}) is its only manager.\n`)
    cli.stderr.write(`${AUTOMATION_PAUSED_TEXT}\n`)
    await (await import('./old-addresses.ts')).warnOfOldAddresses(cli)
    return 0
  },
}
