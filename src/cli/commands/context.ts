/** The commands `essaim context …`, which manage named engines. They follow docker/cli, cli/command/context. */
import { hash } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import {
  conflict,
  failedPrecondition,
  invalidArgument,
  messageOf,
  notFound,
  systemErrorCode,
} from '../../shared/base/errors.ts'
import type { CommandSpec, GroupSpec, OptionSpec, OptionValues, Cli } from '../command.ts'
import { packContext, unpackContext } from '../context/archive.ts'
import {
  useContext,
  checkContextName,
  contextInUse,
  readContext,
  DEFAULT_CONTEXT,
  hasContext,
  listContexts,
  metaDirectory,
  readTls,
  removeContext,
  tlsDirectory,
  writeContext,
  type ContextMeta,
  type TlsMaterial,
} from '../context/store.ts'
import { resolveEndpoint, parseHost } from '../endpoint.ts'
import { forEach } from '../each.ts'
import { renderListing, type Fields } from '../output/listing.ts'
import { splitCsv } from '../../shared/syntax/csv.ts'
import { quoteWord } from '../../shared/syntax/shell.ts'
import { compileTemplate } from '../output/template.ts'
import { LIST_FORMAT } from '../shared-options.ts'

const hostOverrides = (which: string): string =>
  `Warning: DOCKER_HOST environment variable overrides the active context. To use ${which}, ` +
  'either set the global --context flag, or unset DOCKER_HOST environment variable.\n'

/** Returns the default context. No file describes it: its engine is the one that would be used without a context. */
function defaultMeta(cli: Cli): ContextMeta {
  const named = cli.context.host ?? cli.env['DOCKER_HOST'] ?? ''
  const Host = named === '' ? resolveEndpoint({ configDir: cli.configDir, context: DEFAULT_CONTEXT }, {}).url : named
  return { Name: DEFAULT_CONTEXT, Metadata: {}, Endpoints: { docker: { Host, SkipTLSVerify: false } } }
}

function readMeta(cli: Cli, name: string): ContextMeta {
  return name === DEFAULT_CONTEXT ? defaultMeta(cli) : readContext(cli.configDir, name)
}

const current = (cli: Cli): string => contextInUse(cli.configDir, cli.env, cli.context)

const ENDPOINT_OPTIONS: readonly OptionSpec[] = [
  { flags: '--description <string>', help: 'Description of the context' },
  {
    flags: '--docker <stringToString>',
    help: 'The engine: host=URL, ca=FILE, cert=FILE, key=FILE, skip-tls-verify=BOOL, from=CONTEXT',
  },
]

const KEYS = new Set(['from', 'host', 'ca', 'cert', 'key', 'skip-tls-verify'])

interface NewEndpoint {
  readonly docker: NonNullable<ContextMeta['Endpoints']['docker']>
  readonly tls: TlsMaterial
}

/** Parses the value of `--docker host=…,ca=…`. */
function endpointFrom(cli: Cli, text: string): NewEndpoint {
  const fields = new Map(
    splitCsv(text)
      .map((part) => part.split(/=(.*)/s))
      .map(([key = '', value = '']) => [key.trim(), value]),
  )
  const unknown = [...fields.keys()].find((key) => !KEYS.has(key))
  if (unknown !== undefined) throw invalidArgument('context', `unrecognized config key: ${unknown}`)
  const from = fields.get('from')
  if (from !== undefined)
    return {
      docker: readMeta(cli, from).Endpoints.docker ?? { SkipTLSVerify: false },
      tls: readTls(cli.configDir, from),
    }
  const Host = fields.get('host') ?? ''
  if (Host !== '') parseHost(Host, undefined)
  const tls = Object.fromEntries(
    ['ca', 'cert', 'key'].flatMap((name) =>
      fields.has(name) ? [[`${name}.pem`, readPem(fields.get(name) ?? '')] as const] : [],
    ),
  )
  return { docker: { ...(Host !== '' && { Host }), SkipTLSVerify: fields.get('skip-tls-verify') === 'true' }, tls }
}

function readPem(file: string): Buffer {
  try {
    return readFileSync(file)
  } catch (error) {
    throw invalidArgument(
      'context',
      `unable to create docker endpoint config: open ${file}: ${systemErrorCode(error) === 'ENOENT' ? 'no such file or directory' : messageOf(error)}`,
    )
  }
}

const create: CommandSpec = {
  name: 'create',
  arguments: '<context>',
  help: 'Create a context',
  options: [...ENDPOINT_OPTIONS, { flags: '--from <string>', help: 'Create the context from a named one' }],
  async run(cli, [name = ''], options) {
    checkContextName(name)
    if (hasContext(cli.configDir, name)) throw conflict('context', `context ${JSON.stringify(name)} already exists`)
    const docker = options['docker'] as string | undefined
    const description = options['description'] as string | undefined
    const source = (options['from'] as string | undefined) ?? (docker === undefined ? current(cli) : undefined)
    if (docker !== undefined && options['from'] !== undefined)
      throw invalidArgument('context', 'cannot use --docker flag when --from is set')
    const base = source === undefined ? undefined : readMeta(cli, source)
    const endpoint =
      docker === undefined
        ? {
            docker: base?.Endpoints.docker ?? { SkipTLSVerify: false },
            tls: source === undefined || source === DEFAULT_CONTEXT ? {} : readTls(cli.configDir, source),
          }
        : endpointFrom(cli, docker)
    const Metadata = { ...base?.Metadata, ...(description !== undefined && { Description: description }) }
    writeContext(
      cli.configDir,
      { Name: name, Metadata, Endpoints: { ...base?.Endpoints, docker: endpoint.docker } },
      endpoint.tls,
    )
    cli.stdout.write(`${name}\n`)
    cli.stderr.write(`Successfully created context ${JSON.stringify(name)}\n`)
    return 0
  },
}

/**
 * Returns the TLS files of a context after an update. Docker would delete the key, but after `essaim login` it exists
 * nowhere else. So it stays for another TCP address, and is saved to a file if anything replaces it.
 */
async function preserveKey(cli: Cli, meta: ContextMeta, { docker, tls }: NewEndpoint): Promise<TlsMaterial> {
  const stored = readTls(cli.configDir, meta.Name)
  const key = stored['key.pem']
  if (key === undefined) return tls
  const isTcp = docker.Host !== undefined && parseHost(docker.Host, undefined).kind === 'tcp'
  const next = isTcp && tls['key.pem'] === undefined ? { ...stored, ...tls } : tls
  if (Object.entries(stored).every(([name, content]) => next[name]?.equals(content))) return next

  const id = hash('sha256', Buffer.concat(Object.values(stored))).slice(0, 8)
  const file = join(cli.configDir, `${meta.Name}-${id}.dockercontext`)
  writeFileSync(file, await packContext(meta, stored), { mode: 0o600, flush: true })
  cli.stderr.write(`The previous key is saved. To use it again, run: essaim context import NAME ${quoteWord(file)}\n`)
  return next
}

const update: CommandSpec = {
  name: 'update',
  arguments: '<context>',
  help: 'Update a context',
  options: ENDPOINT_OPTIONS,
  async run(cli, [name = ''], options) {
    checkContextName(name)
    const meta = readContext(cli.configDir, name)
    const docker = options['docker'] as string | undefined
    const description = options['description'] as string | undefined
    const endpoint = docker === undefined ? undefined : endpointFrom(cli, docker)
    const tls = endpoint && (await preserveKey(cli, meta, endpoint))
    writeContext(
      cli.configDir,
      {
        ...meta,
        Metadata: { ...meta.Metadata, ...(description !== undefined && { Description: description }) },
        Endpoints: { ...meta.Endpoints, ...(endpoint !== undefined && { docker: endpoint.docker }) },
      },
      tls,
    )
    cli.stdout.write(`${name}\n`)
    cli.stderr.write(`Successfully updated context ${JSON.stringify(name)}\n`)
    return 0
  },
}

const FIELDS = (inUse: string): Fields<ContextMeta> => ({
  Name: ['NAME', ({ Name }) => Name],
  Current: ['CURRENT', ({ Name }) => Name === inUse],
  Description: ['DESCRIPTION', (meta) => descriptionOf(meta)],
  DockerEndpoint: ['DOCKER ENDPOINT', ({ Endpoints }) => Endpoints.docker?.Host ?? ''],
  Error: ['ERROR', () => ''],
})

const descriptionOf = ({ Name, Metadata }: ContextMeta): string =>
  Name === DEFAULT_CONTEXT ? 'Current DOCKER_HOST based configuration' : (Metadata.Description ?? '')

const ls: CommandSpec = {
  name: 'ls',
  aliases: ['list'],
  help: 'List contexts',
  options: [LIST_FORMAT, { flags: '-q, --quiet', help: 'Only show context names' }],
  async run(cli, _args, options) {
    const inUse = current(cli)
    const format = options['format'] as string | undefined
    const all = [defaultMeta(cli), ...listContexts(cli.configDir)].sort((a, b) => (a.Name < b.Name ? -1 : 1))
    const fields = FIELDS(inUse)
    const marked =
      format === undefined || format === '' || format === 'table'
        ? { ...fields, Name: ['NAME', ({ Name }: ContextMeta) => (Name === inUse ? `${Name} *` : Name)] as const }
        : fields
    cli.stdout.write(
      renderListing(all, {
        fields: marked,
        columns: '{{.Name}}\t{{.Description}}\t{{.DockerEndpoint}}\t{{.Error}}',
        format,
        quiet: options['quiet'] === true ? ({ Name }) => Name : undefined,
      }),
    )
    if ((cli.env['DOCKER_HOST'] ?? '') !== '') cli.stderr.write(hostOverrides('a context'))
    return 0
  },
}

const use: CommandSpec = {
  name: 'use',
  arguments: '<context>',
  help: 'Set the current context of essaim; that of docker stays',
  async run(cli, [name = '']) {
    if (name !== DEFAULT_CONTEXT) {
      checkContextName(name)
      readContext(cli.configDir, name)
    }
    useContext(cli.configDir, name)
    cli.stdout.write(`${name}\n`)
    cli.stderr.write(`Current context is now ${JSON.stringify(name)}\n`)
    if ((cli.env['DOCKER_HOST'] ?? '') !== '' && name !== DEFAULT_CONTEXT)
      cli.stderr.write(hostOverrides(JSON.stringify(name)))
    return 0
  },
}

const show: CommandSpec = {
  name: 'show',
  help: 'Print the name of the current context',
  async run(cli) {
    cli.stdout.write(`${current(cli)}\n`)
    return 0
  },
}

function inspected(cli: Cli, name: string): Record<string, unknown> {
  const meta = readMeta(cli, name)
  const files = name === DEFAULT_CONTEXT ? [] : Object.keys(readTls(cli.configDir, name))
  const inMemory = '<IN MEMORY>'
  return {
    Name: meta.Name,
    Metadata: meta.Metadata,
    Endpoints: meta.Endpoints,
    TLSMaterial: files.length > 0 ? { docker: files } : {},
    Storage: {
      MetadataPath: name === DEFAULT_CONTEXT ? inMemory : metaDirectory(cli.configDir, name),
      TLSPath: name === DEFAULT_CONTEXT ? inMemory : tlsDirectory(cli.configDir, name),
    },
  }
}

const inspect: CommandSpec = {
  name: 'inspect',
  arguments: '[context...]',
  usage: '[CONTEXT] [CONTEXT...]',
  help: 'Display detailed information on one or more contexts',
  options: [{ flags: '-f, --format <string>', help: "Format output using a custom template ('json', 'TEMPLATE')" }],
  async run(cli, args, options) {
    const found: ReturnType<typeof inspected>[] = []
    let failure: Error | undefined
    for (const name of args.length > 0 ? args : [current(cli)]) {
      try {
        found.push(inspected(cli, name))
      } catch (error) {
        failure ??= error instanceof Error ? error : new Error(messageOf(error))
      }
    }
    const format = options['format'] as string | undefined
    const escaped = (text: string): string =>
      text.replace(/[<>&]/g, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`)
    if (format === undefined || format === '') cli.stdout.write(`${escaped(JSON.stringify(found, undefined, 4))}\n`)
    else if (format === 'json') cli.stdout.write(`${escaped(JSON.stringify(found))}\n`)
    else {
      const template = compileTemplate(format, { strict: 'keys' })
      cli.stdout.write(found.map((each) => `${template.execute(each)}\n`).join(''))
    }
    // Print the contexts that were found before reporting the first missing one.
    if (failure !== undefined) throw failure
    return 0
  },
}

const rm: CommandSpec = {
  name: 'rm',
  aliases: ['remove'],
  arguments: '<context...>',
  usage: 'CONTEXT [CONTEXT...]',
  optionsShown: false,
  help: 'Remove one or more contexts',
  options: [{ flags: '-f, --force', help: 'Force the removal of a context in use' }],
  run: (cli, args, options) =>
    forEach(cli, args, async (name) => {
      removeOne(cli, name, options)
      cli.stdout.write(`${name}\n`)
    }),
}

function removeOne(cli: Cli, name: string, options: OptionValues): void {
  const { configDir } = cli
  if (name === DEFAULT_CONTEXT) throw invalidArgument('context', 'context "default" cannot be removed')
  const force = options['force'] === true
  if (!force && !hasContext(configDir, name))
    throw notFound('context', `context ${JSON.stringify(name)} does not exist`)
  // DOCKER_HOST and --context take precedence over `context use`.
  if (current(cli) === name && !force)
    throw failedPrecondition('context', `context ${JSON.stringify(name)} is in use, set -f flag to force remove`)
  removeContext(configDir, name)
}

const exportCommand: CommandSpec = {
  name: 'export',
  arguments: '<context> [file]',
  usage: 'CONTEXT [FILE|-]',
  optionsShown: true,
  help: 'Export a context to a tar archive FILE or a tar stream on STDOUT.',
  async run(cli, [name = '', file = `${name}.dockercontext`]) {
    if (name !== DEFAULT_CONTEXT) checkContextName(name)
    const archive = await packContext(readMeta(cli, name), name === DEFAULT_CONTEXT ? {} : readTls(cli.configDir, name))
    if (file === '-') {
      if (cli.stdout.isTTY)
        throw failedPrecondition('context', 'cowardly refusing to export to a terminal, specify a file path')
      cli.stdout.write(archive)
      return 0
    }
    try {
      writeFileSync(file, archive, { flag: 'wx', mode: 0o600 })
    } catch (error) {
      if (systemErrorCode(error) === 'EEXIST') throw failedPrecondition('context', `open ${file}: file exists`)
      throw error
    }
    cli.stderr.write(`Written file ${JSON.stringify(file)}\n`)
    return 0
  },
}

const importCommand: CommandSpec = {
  name: 'import',
  arguments: '<context> <file>',
  usage: 'CONTEXT FILE|-',
  help: 'Import a context from a tar file',
  async run(cli, [name = '', file = '']) {
    checkContextName(name)
    if (hasContext(cli.configDir, name)) throw conflict('context', `context ${JSON.stringify(name)} already exists`)
    const { meta, tls } = unpackContext(file === '-' ? await buffer(cli.stdin) : readFileSync(file))
    writeContext(cli.configDir, { ...meta, Name: name }, tls)
    cli.stdout.write(`${name}\n`)
    cli.stderr.write(`Successfully imported context ${JSON.stringify(name)}\n`)
    return 0
  },
}

const context: GroupSpec = {
  name: 'context',
  help: 'Manage contexts',
  commands: [create, exportCommand, importCommand, inspect, ls, rm, show, update, use],
}

export default [context]
