/**
 * The TXT records of DNS-01 challenges (RFC 8555, 8.4). Commands and webhooks are called like the providers `exec` and
 * `httpreq` of Traefik, so existing ones keep working.
 */
import { randomUUID } from 'node:crypto'
import { Resolver } from 'node:dns/promises'
import type { AcmeSettings } from '../../../proto/gen/objects.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { messageOf, unavailable, hasCode } from '../../shared/base/errors.ts'
import { untilAborted } from '../../shared/base/lifecycle.ts'
import { runProgram } from '../../shared/base/program.ts'
import { describePluginFailures, isPlugin, toPluginCommand } from './acme-sh.ts'
import { withoutWildcard } from '../../shared/syntax/domains.ts'
import { updateRecord, type RecordAction, type TxtRecord } from './rfc2136.ts'
import { parseTsigKey } from './tsig.ts'
import { webRequest } from '../../shared/base/web-request.ts'

/** A command that takes longer is ended, together with its children. */
const COMMAND_LIMIT_SECONDS = 120
/** The exit code of timeout(1) in that case. */
const TIMED_OUT = 124
/**
 * Timeout for the record to appear on the name servers. Then the authority is asked to validate anyway, because it
 * may reach other name servers than this machine does.
 */
const VISIBLE_LIMIT_MS = 180_000
const VISIBLE_POLL_MS = 2_000
/** A longer chain of aliases is a loop. */
const MAX_ALIASES = 8
/** An alias becomes an argument of the command, so it must not look like an option or contain shell syntax. */
const RECORD_NAME = /^\w[\w.-]{0,252}$/

export interface DnsAccess {
  readonly settings: AcmeSettings
  /** The text of the provider's secret; '' without one. */
  readonly credential: string
  readonly clock: Clock
  readonly signal: AbortSignal
}

/** Returns the name of the challenge's record. Follows CNAME records, with which a zone delegates its challenges. */
export async function recordNameFor({ settings, signal }: DnsAccess, domain: string): Promise<string> {
  const resolver = resolverAt(settings.dnsResolver)
  let name = `_acme-challenge.${withoutWildcard(domain)}`
  for (let followed = 0; followed < MAX_ALIASES; followed += 1) {
    const target = await findAlias(resolver, name, signal)
    if (!RECORD_NAME.test(target)) break
    // A wildcard CNAME answers for every name, and delegates nothing. The TXT record will take precedence over it.
    const sibling = name.replace(/^[^.]*/, randomUUID())
    if ((await findAlias(resolver, sibling, signal)) === target) break
    name = target
  }
  return name
}

/** Returns the target of the name's CNAME record, or ''. */
async function findAlias(resolver: Resolver, name: string, signal: AbortSignal): Promise<string> {
  const [target = ''] = await recordsOf(resolver.resolveCname(name), signal)
  return target
}

/**
 * Adds or removes a record. The errors never quote a command or webhook, which might repeat its credentials.
 *
 * @throws unavailable `dns-provider-failed`
 */
export async function changeRecord(access: DnsAccess, action: RecordAction, record: TxtRecord): Promise<void> {
  const { dnsProvider } = access.settings
  try {
    const url = dnsProvider.startsWith('/') || isPlugin(dnsProvider) ? undefined : new URL(dnsProvider)
    if (!url) await runCommand(access, action, record)
    else if (url.protocol === 'rfc2136:')
      await updateRecord({ ...access, url, key: parseTsigKey(access.credential) }, action, record)
    else await callWebhook(access, action, record)
  } catch (error) {
    throw unavailable('dns-provider-failed', `cannot change the TXT record ${record.name}: ${messageOf(error)}`)
  }
}

async function runCommand(
  { settings, credential, signal }: DnsAccess,
  action: RecordAction,
  record: TxtRecord,
): Promise<void> {
  const { dnsProvider } = settings
  const { command, env } = isPlugin(dnsProvider)
    ? toPluginCommand(dnsProvider, credential, action, record)
    : { command: [dnsProvider, action, `${record.name}.`, record.value], env: { ESSAIM_DNS_SECRET: credential } }
  // timeout(1) also kills the command if this process is killed meanwhile.
  const { exitCode } = await runProgram('timeout', ['--kill-after=5', String(COMMAND_LIMIT_SECONDS), ...command], {
    timeoutMs: (COMMAND_LIMIT_SECONDS + 10) * 1_000,
    env: { ...env, PATH: process.env['PATH'] },
    signal,
    discardOutput: true,
    anyExitCode: true,
  }).catch((error: unknown) => {
    // timeout(1) ends itself with the signal that it has sent.
    if (hasCode(error, 'program-failed')) return { exitCode: TIMED_OUT }
    throw error
  })
  if (exitCode === 0) return
  const failures = { ...COMMAND_FAILURES, ...(isPlugin(dnsProvider) && describePluginFailures(dnsProvider)) }
  throw new Error(`${dnsProvider} ${failures[exitCode] ?? `exits with code ${exitCode}`}`)
}

const COMMAND_FAILURES: Readonly<Record<number, string>> = {
  [TIMED_OUT]: `does not end within ${COMMAND_LIMIT_SECONDS} seconds`,
  126: 'is not executable',
  127: 'or a program that it runs is missing on the leading manager',
}

async function callWebhook(
  { settings, credential, signal }: DnsAccess,
  action: RecordAction,
  record: TxtRecord,
): Promise<void> {
  const url = new URL(settings.dnsProvider)
  url.pathname = `${url.pathname.replace(/\/$/, '')}/${action}`
  const headers = { 'content-type': 'application/json', ...(credential === '' ? {} : { authorization: credential }) }
  const json = { fqdn: `${record.name}.`, value: record.value }
  const { status } = await webRequest(url, { method: 'POST', headers, json, caPem: settings.caPem, signal })
  if (status >= 300) throw new Error(`the webhook responds with HTTP status ${status}`)
}

/** Waits until all name servers of the zone have the record. The authority asks any of them, and only once. */
export async function untilVisible({ settings, clock, signal }: DnsAccess, { name, value }: TxtRecord): Promise<void> {
  const limitMs = clock.monotonicMs() + VISIBLE_LIMIT_MS
  const servers = settings.dnsResolver === '' ? await resolveNameServers(name, signal) : [settings.dnsResolver]
  for (const resolver of servers.map(resolverAt)) {
    while (
      clock.monotonicMs() < limitMs &&
      !(await recordsOf(resolver.resolveTxt(name), signal)).flat().includes(value)
    ) {
      await sleep(clock, VISIBLE_POLL_MS, signal)
    }
  }
}

/** Returns one address of each name server of the closest zone, or the machine's resolver ('') if none is found. */
async function resolveNameServers(name: string, signal: AbortSignal): Promise<readonly string[]> {
  const resolver = resolverAt('')
  for (let zone = name; zone.includes('.'); zone = zone.slice(zone.indexOf('.') + 1)) {
    // For an alias, the resolver would return the name servers of its target.
    if ((await findAlias(resolver, zone, signal)) !== '') continue
    const hosts = await recordsOf(resolver.resolveNs(zone), signal)
    const addresses = await Promise.all(hosts.map((host) => recordsOf(resolver.resolve4(host), signal)))
    if (addresses.flat().length > 0) return addresses.flatMap((each) => each.slice(0, 1))
  }
  return ['']
}

/** @param server '' for the machine's resolver */
function resolverAt(server: string): Resolver {
  const resolver = new Resolver({ timeout: 2_000, tries: 2 })
  if (server !== '') resolver.setServers([server])
  return resolver
}

/** A query that fails returns no records. */
// eslint-disable-next-line essaim/no-discarded-errors -- the caller repeats the query
const recordsOf = <T>(query: Promise<T[]>, signal: AbortSignal): Promise<T[]> =>
  untilAborted(
    query.catch(() => []),
    signal,
  )
