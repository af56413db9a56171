/** The commands `essaim http …`, which docker does not have. */
import { PROXY_NOT_STARTED } from '../../shared/api-types/errors.ts'
import { sleep, systemClock } from '../../shared/base/clock.ts'
import { failedPrecondition, invalidArgument, notFound } from '../../shared/base/errors.ts'
import type { AccessLogReply, HttpRoute, HttpStatus } from '../../shared/api-types/http.ts'
import type { Cli, CommandSpec, GroupSpec, OptionValues } from '../command.ts'
import { CERTIFICATE_OPTIONS, certificateLines, certificateSettings, expiryIn } from '../http-certificates.ts'
import { importCommand, importedCommands } from '../http-import.ts'
import { wantsJson } from '../json-result.ts'
import { renderListing, type Fields } from '../output/listing.ts'
import { renderTable } from '../output/table.ts'
import { LIST_FORMAT } from '../shared-options.ts'
import { Flags } from '../parse/given-flags.ts'

/** `enable` checks up to this many times whether all proxies run. It then prints the status. */
const START_CHECKS = 15
const START_PAUSE_MS = 200

const readStatus = (cli: Cli): Promise<HttpStatus> => cli.client().call('GET /http')

function warn(cli: Cli, warnings: readonly string[]): void {
  for (const warning of warnings) cli.stderr.write(`WARNING: ${warning}\n`)
}

function parsePort(flag: string, value: OptionValues[string]): number | undefined {
  if (value === undefined) return undefined
  if (/^\d{1,5}$/.test(String(value))) return Number(value)
  throw invalidArgument('bad-option', `invalid argument "${String(value)}" for "${flag}": use a port from 1 to 65535`)
}

const parseList = (value: unknown): string[] | undefined =>
  (value as string[] | undefined)?.filter((item) => item !== '')

const enable: CommandSpec = {
  name: 'enable',
  help: 'Start the HTTP ingress on every node, or change its settings',
  options: [
    ...CERTIFICATE_OPTIONS,
    { flags: '--http-port <port>', help: 'Port for HTTP (default 80)' },
    { flags: '--https-port <port>', help: 'Port for HTTPS (default 443)' },
    {
      flags: '--proxy-protocol-from <list>',
      list: true,
      help: 'Address of a TCP load balancer that sends the PROXY protocol ("" for none)',
    },
    {
      flags: '--redirect-to-https',
      bool: true,
      help: 'Redirect plain requests for hosts that have a certificate (default true)',
    },
    {
      flags: '--trusted-proxy <list>',
      list: true,
      help: 'Subnet of a proxy in front whose X-Forwarded-* headers count, or "cloudflare" ("" for none)',
    },
  ],
  async run(cli, _args, options) {
    const body = {
      ...certificateSettings(options),
      HttpPort: parsePort('--http-port', options['httpPort']),
      HttpsPort: parsePort('--https-port', options['httpsPort']),
      RedirectToHttps: new Flags(options).flag('redirect-to-https'),
      TrustedProxies: parseList(options['trustedProxy']),
      ProxyProtocolFrom: parseList(options['proxyProtocolFrom']),
    }
    await cli.client().call('POST /http/enable', { body })
    for (let check = 1; ; check += 1) {
      await sleep(systemClock(), START_PAUSE_MS, cli.signal)
      const state = await readStatus(cli)
      if (check < START_CHECKS && state.Nodes.some(({ Problem }) => Problem === PROXY_NOT_STARTED)) continue
      cli.stdout.write(renderStatus(state))
      return 0
    }
  },
}

const disable: CommandSpec = {
  name: 'disable',
  help: 'Stop the HTTP ingress on every node; settings and certificates are kept',
  async run(cli) {
    await cli.client().call('POST /http/disable')
    cli.stdout.write('HTTP ingress: disabled\n')
    return 0
  },
}

const status: CommandSpec = {
  name: 'status',
  help: 'Show the settings of the HTTP ingress, and its warnings',
  options: [{ flags: '--format <string>', choices: ['json'], help: 'Print one JSON object ("json")' }],
  async run(cli, _args, options) {
    const isJson = wantsJson(options)
    const state = await readStatus(cli)
    cli.stdout.write(isJson ? `${JSON.stringify(state)}\n` : renderStatus(state))
    return 0
  },
}

function renderStatus(state: HttpStatus): string {
  if (!state.Enabled) return 'HTTP ingress: disabled\nStart it with "essaim http enable --email you@example.org".\n'
  const { Warnings: warnings, ProxyProtocolFrom: balancers } = state
  return [
    'HTTP ingress: enabled',
    `Ports: ${state.HttpPort} (HTTP), ${state.HttpsPort} (HTTPS)`,
    ...(state.TrustedProxies.length === 0 ? [] : [`Trusted proxies: ${state.TrustedProxies.join(', ')}`]),
    ...(balancers.length === 0 ? [] : [`PROXY protocol from: ${balancers.join(', ')}`]),
    `Redirect to HTTPS: ${state.RedirectToHttps ? 'for hosts that have a certificate' : 'for routers that take only HTTPS'}`,
    `Nodes: ${state.Nodes.filter(({ Problem }) => Problem === '').length} of ${state.Nodes.length} ready`,
    `Routes: ${state.Routes.length}`,
    ...certificateLines(state),
    ...(warnings.length === 0 ? [] : ['Warnings:', ...warnings.map((warning) => ` ${warning}`)]),
    '',
  ].join('\n')
}

const latency = (ms: number | null): string => (ms === null ? '-' : ms === 0 ? '<1ms' : `${ms}ms`)

const ROUTE_FIELDS: Fields<HttpRoute> = {
  Name: ['ROUTER', ({ ID }) => ID.slice(ID.indexOf('/') + 1)],
  Rule: ['RULE', ({ Rule }) => Rule],
  Schemes: ['SCHEMES', ({ Schemes }) => Schemes.join()],
  Service: ['SERVICE', ({ Service }) => Service],
  Tasks: ['TASKS', ({ Problem, HealthyTasks, Tasks }) => (Problem === '' ? `${HealthyTasks}/${Tasks}` : 'invalid')],
  Rate: ['REQ/S', ({ RequestsPerSecond: rate }) => rate.toFixed(rate > 0 && rate < 10 ? 2 : 0)],
  Errors: [
    'ERRORS',
    ({ ErrorsPerSecond: errors, RequestsPerSecond: all }) => (all ? `${((100 * errors) / all).toFixed(1)}%` : '-'),
  ],
  P50: ['P50', ({ P50Ms }) => latency(P50Ms)],
  P99: ['P99', ({ P99Ms }) => latency(P99Ms)],
}

const allColumns = (fields: object): string =>
  Object.keys(fields)
    .map((name) => `{{.${name}}}`)
    .join('\t')

const ls: CommandSpec = {
  name: 'ls',
  aliases: ['list'],
  help: 'List routes, with the traffic of the last minute',
  options: [LIST_FORMAT],
  async run(cli, _args, options) {
    const state = await cli.client().call('GET /http', { query: { probe: true } })
    if (!state.Enabled) throw failedPrecondition('http-disabled', 'the HTTP ingress is off: run "essaim http enable"')
    const format = options['format'] as string | undefined
    const fields: Fields<HttpRoute> = { ...ROUTE_FIELDS, Certificate: ['CERTIFICATE', expiryIn(state)] }
    cli.stdout.write(renderListing(state.Routes, { fields, columns: allColumns(fields), format, quiet: undefined }))
    warn(cli, state.Warnings)
    return 0
  },
}

const trace: CommandSpec = {
  name: 'trace',
  arguments: '<url>',
  help: 'Explain which router takes a request, and where it would fail',
  options: [
    { flags: '--client <ip>', help: 'Address of the client (default: one from the internet)' },
    { flags: '--header <list>', list: true, help: 'Header of the request ("Name: value")' },
    { flags: '--method <string>', help: 'Method of the request (default "GET")' },
  ],
  async run(cli, [url = ''], options) {
    const flags = new Flags(options)
    const query = {
      url: url.includes('://') ? url : `https://${url}`,
      client: flags.text('client'),
      header: flags.list('header'),
      method: flags.text('method'),
    }
    const steps = await cli.client().call('GET /http/trace', { query })
    cli.stdout.write(
      renderTable([['STEP', 'RESULT', 'DETAIL'], ...steps.map((each) => [each.Step, each.Result, each.Detail])]),
    )
    return steps.some(({ Result }) => Result === 'failed') ? 1 : 0
  },
}

const LOG_FIELDS: Fields<AccessLogReply['Entries'][number]> = {
  Time: ['TIME', ({ Time }) => Time],
  Node: ['NODE', ({ Node }) => Node],
  Client: ['CLIENT', ({ Client }) => Client],
  Status: ['STATUS', ({ Status }) => String(Status)],
  Bytes: ['BYTES', ({ Bytes }) => String(Bytes)],
  Duration: ['DURATION', ({ DurationMs }) => latency(DurationMs)],
  Method: ['METHOD', ({ Method }) => Method],
  URL: ['URL', ({ URL }) => URL],
}

const LOG_OPTIONS = [LIST_FORMAT, { flags: '-n, --tail <number>', help: 'Number of requests to show (default 100)' }]

const logs: CommandSpec = {
  name: 'logs',
  arguments: '<service>',
  help: 'Show the access log of a service or container, from all nodes',
  options: LOG_OPTIONS,
  async run(cli, [name = ''], options) {
    const query = { tail: new Flags(options).integer('tail') }
    const reply = await cli.client().call('GET /http/logs/{name}', { params: { name }, query })
    const format = options['format'] as string | undefined
    const columns = allColumns(LOG_FIELDS)
    cli.stdout.write(renderListing(reply.Entries, { fields: LOG_FIELDS, columns, format, quiet: undefined }))
    const hint = `no node has logged a request for ${name}; its label essaim.http.access-log=true logs all requests`
    warn(cli, [...reply.Warnings, ...(reply.Entries.length === 0 ? [hint] : [])])
    return 0
  },
}

const errors: CommandSpec = {
  name: 'errors',
  arguments: '<stack>',
  help: 'Show the requests of a stack that failed or were slow',
  options: LOG_OPTIONS,
  async run(cli, [stack = ''], options) {
    const query = { tail: new Flags(options).integer('tail') }
    const reply = await cli.client().call('GET /http/errors/{stack}', { params: { stack }, query })
    if (reply.Entries.length === 0) {
      const stacks = await cli.client().call('GET /stacks')
      if (stacks.every(({ Stack }) => Stack !== stack))
        throw notFound('stack', `there is no stack ${stack}; "essaim stack ls" lists the stacks`)
    }
    const format = options['format'] as string | undefined
    const columns = '{{.Time}}\t{{.Status}}\t{{.Duration}}\t{{.Method}}\t{{.URL}}'
    cli.stdout.write(renderListing(reply.Entries, { fields: LOG_FIELDS, columns, format, quiet: undefined }))
    warn(cli, reply.Warnings)
    return 0
  },
}

const http: GroupSpec = {
  name: 'http',
  help: 'Manage HTTP routes',
  commands: [disable, enable, errors, importCommand, importedCommands, logs, ls, status, trace],
}

export default [http]
