/** Formats the output of `version`. Follows docker/cli, cli/command/system/version.go. */
import type { VersionReply } from '../../shared/api-types/system.ts'

export interface ClientVersion {
  readonly Version: string
  readonly ApiVersion: string
  readonly DefaultAPIVersion: string
  readonly GitCommit: string
  readonly GoVersion: string
  readonly Os: string
  readonly Arch: string
  readonly BuildTime: string
  readonly Context: string
}

export interface Versions {
  readonly Client: ClientVersion
  readonly Server: VersionReply | undefined
}

/** Names are padded to this width. */
const NAME_WIDTH = 20

const row = (indent: string, name: string, value: string): string =>
  `${`${indent}${name}:`.padEnd(NAME_WIDTH)}${value}\n`

export function renderVersions({ Client: client, Server: server }: Versions): string {
  const api =
    client.ApiVersion === client.DefaultAPIVersion
      ? client.ApiVersion
      : `${client.ApiVersion} (downgraded from ${client.DefaultAPIVersion})`
  const own = [
    'Client:\n',
    row(' ', 'Version', client.Version),
    row(' ', 'API version', api),
    row(' ', 'Node version', client.GoVersion),
    row(' ', 'OS/Arch', `${client.Os}/${client.Arch}`),
    row(' ', 'Context', client.Context),
  ].join('')
  return server === undefined ? own : `${own}\n${renderServer(server)}`
}

interface Component {
  readonly Name: string
  readonly Version: string
  readonly Details?: Readonly<Record<string, string>> | null
}

function renderServer(server: VersionReply): string {
  const { Platform, Components } = server as unknown as {
    Platform?: { Name?: string }
    Components?: readonly Component[] | null
  }
  const platform = Platform?.Name ?? ''
  return [
    `Server:${platform === '' ? '' : ` ${platform}`}\n`,
    ...(Components ?? []).map(
      (component) => ` ${component.Name}:\n${row('  ', 'Version', component.Version)}${formatDetails(component)}`,
    ),
  ].join('')
}

function formatDetails({ Name, Details }: Component): string {
  const details = Details ?? {}
  const given = (title: string, key: string): string =>
    details[key] === undefined || details[key] === '' ? '' : row('  ', title, details[key])
  if (Name !== 'Engine') return given('GitCommit', 'GitCommit')
  return [
    row('  ', 'API version', `${details['ApiVersion'] ?? ''} (minimum version ${details['MinAPIVersion'] ?? ''})`),
    given('Node version', 'NodeVersion'),
    given('Go version', 'GoVersion'),
    given('Git commit', 'GitCommit'),
    given('Built', 'BuildTime'),
    row('  ', 'OS/Arch', `${details['Os'] ?? ''}/${details['Arch'] ?? ''}`),
    given('Experimental', 'Experimental'),
  ].join('')
}
