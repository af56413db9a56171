/** The section `http`: the settings of `http enable`. */
import type { Cli } from '../../command.ts'
import type { SectionOf } from '../schema.ts'
import { createRenaming, inPlace, listDifferences, toDisablingStep, type FileSection } from '../section.ts'

const FIELDS = createRenaming({
  http_port: 'HttpPort',
  https_port: 'HttpsPort',
  redirect_to_https: 'RedirectToHttps',
  trusted_proxies: 'TrustedProxies',
  proxy_protocol_from: 'ProxyProtocolFrom',
  email: 'Email',
  acme_directory: 'AcmeDirectory',
  acme_ca: 'AcmeCA',
  eab_key_id: 'EabKeyID',
  eab_secret: 'EabSecret',
  challenge: 'Challenge',
  dns_provider: 'DnsProvider',
  dns_secret: 'DnsSecret',
  dns_resolver: 'DnsResolver',
})

async function read(cli: Cli): Promise<SectionOf<'http'>> {
  const status = await cli.client().call('GET /http')
  return status.Enabled ? { enabled: true, ...FIELDS.toKeys(status) } : { enabled: false }
}

export const http: FileSection<'http'> = {
  read,
  async plan(wanted, { cli }) {
    const client = cli.client()
    const present = await read(cli)
    if (wanted.enabled === false) {
      const disable = (): Promise<unknown> => client.call('POST /http/disable')
      return present.enabled ? [toDisablingStep('http', 'no route will get requests', disable)] : []
    }
    const body = FIELDS.toFields(wanted)
    const next = FIELDS.toKeys(await inPlace('http', client.call('POST /http/plan', { body })))
    const Fields = listDifferences(present, { enabled: true, ...next })
    if (Fields.length === 0) return []
    const moves = present.enabled && (present.http_port !== next.http_port || present.https_port !== next.https_port)
    return [
      {
        change: { Action: 'update', Kind: 'http', Name: 'settings', Fields },
        consequences: moves ? ['the earlier ports will be closed'] : [],
        run: () => client.call('POST /http/enable', { body }),
      },
    ]
  },
}
