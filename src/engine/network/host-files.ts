/**
 * Writes /etc/hosts, /etc/hostname and /etc/resolv.conf of a container at each start. They are stored in the data root,
 * and bind-mounted into the container. They are not in the exec root, because that is in memory, and a container could
 * fill it by writing to them.
 */
import { closeSync, constants, ftruncateSync, openSync, readSync, rmSync, writeFileSync, writeSync } from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { invalidArgument, messageOf } from '../../shared/base/errors.ts'
import { pathExists, readTextIfPresent } from '../../shared/base/read-state.ts'
import type { DnsOptions, SandboxState } from '../../overlay/contract.ts'
import { endpointAddresses } from '../../overlay/index.ts'
import { freeLater } from '../../runtime/tree/index.ts'
import type { Container } from '../container.ts'
import type { EngineContext } from '../context.ts'
import { bridgeEndpoint, linksOf, type Link, type OwnedLink } from './links.ts'
import { networkKind, turnsIpv6Off } from './networks.ts'

const LOCAL = ['127.0.0.1\tlocalhost']
const LOCAL6 = [
  '::1\tlocalhost ip6-localhost ip6-loopback',
  'fe00::\tip6-localnet',
  'ff00::\tip6-mcastprefix',
  'ff02::1\tip6-allnodes',
  'ff02::2\tip6-allrouters',
]
/** A file that the container has made larger than this is not updated. */
const EDIT_LIMIT_BYTES = 1024 * 1024

const formatText = (lines: readonly string[]): string => lines.map((line) => `${line}\n`).join('')
const readLines = (text: string): readonly string[] => (text === '' ? [] : text.replace(/\n$/, '').split('\n'))

/**
 * Writes the files for a start. Also updates /etc/hosts of the containers that link to this one.
 *
 * @throws invalid-argument `link-not-running`, `no-host-gateway`
 */
export function writeHostFiles(context: EngineContext, container: Container, sandbox: SandboxState | undefined): void {
  const { config, hostConfig } = container.facts
  const paths = hostFilePaths(context.records.directory(container.id))
  const dns = {
    nameservers: hostConfig.Dns ?? [],
    search: hostConfig.DnsSearch ?? [],
    options: hostConfig.DnsOptions ?? [],
  }
  const hosts = [
    ...firstLines(container),
    ...(hostConfig.ExtraHosts ?? []).flatMap((entry) => extraLines(context, entry)),
    ...linksOf(container, context.containerIndex).flatMap((link) => linkLines(context, container, link)),
    ...ownLines(container, sandbox),
  ]
  writeHostFile(paths.hosts, formatText(hosts))
  writeHostFile(paths.hostname, `${config.Hostname || hostname()}\n`)
  writeHostFile(paths.resolvConf, sandbox?.resolvConf ?? hostResolvConf(dns))
  updateLinksTo(context, container)
}

/**
 * Updates the files of a running container whose networks have changed. It keeps the container's own edits.
 *
 * @throws invalid-argument `link-not-running` if a linked container has no endpoint
 */
export function updateHostFiles(context: EngineContext, container: Container, before: SandboxState | undefined): void {
  const after = context.options.plane.sandbox(container.id)
  if (before === undefined || after === undefined) return
  const paths = hostFilePaths(context.records.directory(container.id))
  const old = ownLines(container, before)
  const fresh = ownLines(container, after)
  editHostFile(context, paths.hosts, (text) => {
    const kept = readLines(text).filter((line) => fresh.includes(line) || !old.includes(line))
    return formatText([...kept, ...fresh.filter((line) => !kept.includes(line))])
  })
  editHostFile(context, paths.resolvConf, (text) => (text === before.resolvConf ? after.resolvConf : text))
  updateLinksTo(context, container)
}

function updateLinksTo(context: EngineContext, target: Container): void {
  const { containerIndex, options } = context
  for (const owner of containerIndex.all())
    for (const link of linksOf(owner, containerIndex))
      if (link.target === target && bridgeEndpoint(options.plane, target))
        replaceLinkLines(context, { ...link, owner }, linkLines(context, owner, link))
}

export function removeLinkLines(context: EngineContext, link: OwnedLink): void {
  replaceLinkLines(context, link, [])
}

function replaceLinkLines(context: EngineContext, { owner, alias }: OwnedLink, lines: readonly string[]): void {
  if (!context.options.plane.sandbox(owner.id)) return
  // A link's line has at least two names, and the first one is the alias.
  const isOfLink = (line: string): boolean => line.includes(`\t${alias} `)
  editHostFile(context, hostFilePaths(context.records.directory(owner.id)).hosts, (text) =>
    formatText([...readLines(text).filter((line) => !isOfLink(line)), ...lines]),
  )
}

/** Returns the loopback lines of /etc/hosts. On the host's network, returns all lines of the host's file. */
function firstLines(container: Container): readonly string[] {
  if (networkKind(container) !== 'host') return turnsIpv6Off(container) ? LOCAL : [...LOCAL, ...LOCAL6]
  const ofHost = readLines(fileOfHost('/etc/hosts') || formatText([...LOCAL, ...LOCAL6]))
  const isKnown = ofHost.some((line) => line.split(/\s+/).includes(container.facts.config.Hostname))
  return isKnown ? ofHost : [...ofHost, `127.0.1.1\t${ownNames(container)}`]
}

function ownNames({ facts: { config } }: Container): string {
  const name = config.Hostname || hostname()
  const full = config.Domainname ? `${name}.${config.Domainname}` : name
  return [...new Set([full, name, name.replace(/\..*/, '')])].join(' ')
}

const ownLines = (container: Container, sandbox: SandboxState | undefined): readonly string[] =>
  (sandbox?.endpoints ?? []).flatMap(endpointAddresses).map((address) => `${address}\t${ownNames(container)}`)

function linkLines({ options }: EngineContext, owner: Container, { target, alias }: Link): readonly string[] {
  const { name, config } = target.facts
  const endpoint = bridgeEndpoint(options.plane, target)
  if (endpoint === undefined) {
    const message = target.running
      ? `Cannot link to /${name}, as it does not belong to the default network`
      : `Cannot link to a non running container: /${name} AS /${owner.facts.name}/${alias}`
    throw invalidArgument('link-not-running', message)
  }
  const names = [alias, config.Hostname, ...(name === alias ? [] : [name])]
  return endpointAddresses(endpoint).map((address) => `${address}\t${names.join(' ')}`)
}

/** Converts `name:address` or `name=address`. `host-gateway` means the host's addresses on the default bridge. */
function extraLines({ options }: EngineContext, entry: string): readonly string[] {
  const cut = entry.search(/[:=]/)
  const name = entry.slice(0, cut)
  const address = entry.slice(cut + 1).replace(/^\[(.*)\]$/, '$1')
  if (address !== 'host-gateway') return [`${address}\t${name}`]
  const gateways =
    options.hostGateways ?? options.plane.network('bridge')?.subnets.flatMap(({ gateway }) => gateway ?? [])
  if (gateways === undefined)
    throw invalidArgument(
      'no-host-gateway',
      'unable to derive the IP value for host-gateway: there is no default bridge; set --host-gateway-ip',
    )
  return gateways.map((gateway) => `${gateway}\t${name}`)
}

/** Returns '' for a file that the host does not have. */
function fileOfHost(path: string): string {
  return readTextIfPresent(path) ?? ''
}

/** Returns resolv.conf for a container on the host's network: the host's file, with the user's settings. */
export function hostResolvConf(dns: DnsOptions): string {
  const kept = fileOfHost('/etc/resolv.conf')
    .split('\n')
    .filter((line) => {
      if (line.startsWith('nameserver')) return dns.nameservers.length === 0
      if (line.startsWith('search') || line.startsWith('domain')) return dns.search.length === 0
      if (line.startsWith('options')) return dns.options.length === 0
      return line.trim() !== ''
    })
  const search = dns.search.filter((domain) => domain !== '.')
  const own = [
    ...dns.nameservers.map((server) => `nameserver ${server}`),
    ...(search.length > 0 ? [`search ${search.join(' ')}`] : []),
    ...(dns.options.length > 0 ? [`options ${dns.options.join(' ')}`] : []),
  ]
  return `${[...kept, ...own].join('\n')}\n`
}

export interface HostFilePaths {
  readonly hosts: string
  readonly hostname: string
  readonly resolvConf: string
}

export function hostFilePaths(directory: string): HostFilePaths {
  return {
    hosts: join(directory, 'hosts'),
    hostname: join(directory, 'hostname'),
    resolvConf: join(directory, 'resolv.conf'),
  }
}

/** Deletes a file of an earlier run, in which the container may have left gigabytes. */
export function removeHostFile(path: string): void {
  if (pathExists(path)) void freeLater(path, () => rmSync(path))
}

/**
 * Creates a new file instead of changing the old one. A container that shares the network may still use the old file.
 * That container may also hold a file lease (`F_SETLEASE`), which would block a write.
 */
function writeHostFile(path: string, text: string): void {
  removeHostFile(path)
  writeFileSync(path, text, { mode: 0o644 })
}

/**
 * Changes a file in place, because a container has it mounted. The container can write to it or hold a file lease on
 * it, so this never waits, reads a limited amount, and only logs a failure.
 */
function editHostFile({ options }: EngineContext, path: string, edit: (text: string) => string): void {
  try {
    using stack = new DisposableStack()
    const fd = stack.adopt(openSync(path, constants.O_RDWR | constants.O_NONBLOCK), closeSync)
    const buffer = Buffer.allocUnsafe(EDIT_LIMIT_BYTES)
    const size = readSync(fd, buffer)
    if (size === EDIT_LIMIT_BYTES) throw new Error('the file is too large')
    const before = buffer.toString('utf8', 0, size)
    const after = edit(before)
    if (after !== before) ftruncateSync(fd, writeSync(fd, after, 0))
  } catch (error) {
    options.logger.warn({ path, reason: messageOf(error) }, 'cannot update a file of a container')
  }
}
