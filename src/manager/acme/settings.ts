/** Reads and validates the settings for ordering certificates. */
import { isIP } from 'node:net'
import type { AcmeSettings } from '../../../proto/gen/objects.ts'
import { parseCertificates } from '../../shared/base/certificate-chain.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import { listGrants } from '../../shared/access/index.ts'
import { requireSafeDnsCommand } from '../access/dns-command.ts'
import type { ReadView } from '../store/contract.ts'
import { isPlugin, parseVariables } from './acme-sh.ts'
import { parseTsigKey } from './tsig.ts'

const LETS_ENCRYPT = 'https://acme-v02.api.letsencrypt.org/directory'
/** The settings are part of the cluster object, which is written as a whole. */
const MAX_CA_BYTES = 32 * 1024

/** Returns the settings; undefined if the cluster orders no certificates. */
export function acmeSettingsOf(view: ReadView): AcmeSettings | undefined {
  const { enabled, acme } = view.cluster()?.http ?? {}
  return enabled === true && acme && (acme.email !== '' || acme.directoryUrl !== '') ? acme : undefined
}

/** Returns the URL of the authority's directory, which is also the id of the account there. */
export const directoryOf = (settings: AcmeSettings): string => settings.directoryUrl || LETS_ENCRYPT

/** Returns the names of the secrets that the enabled ingress has for its orders. */
export function secretsUsedBy(view: ReadView): readonly string[] {
  const { enabled, acme } = view.cluster()?.http ?? {}
  return enabled === true && acme ? [acme.eabSecret, acme.dnsSecret].filter((name) => name !== '') : []
}

/**
 * Returns the text of a secret without surrounding white space; '' if the name is ''.
 *
 * @throws invalid-argument `secret-not-found`
 */
export function credentialIn(view: ReadView, secretName: string): string {
  if (secretName === '') return ''
  const data = view.byName('secret', secretName)[0]?.spec?.data
  if (!data)
    throw invalidArgument('secret-not-found', `secret ${secretName} not found: create it with "essaim secret create"`)
  return data.toString().trim()
}

/**
 * @throws invalid-argument `bad-acme-setting`, `bad-tsig-key` or `secret-not-found`
 * @throws failed-precondition `feature-level`
 */
export function validateAcmeSettings(view: ReadView, settings: AcmeSettings): void {
  const { email, directoryUrl, caPem, eabKeyId, eabSecret } = settings
  check(email === '' || /^[^\s@,?]{1,64}@[^\s@,?]{1,253}$/.test(email), 'email', 'an address such as you@example.org')
  check(
    directoryUrl === '' || protocolOf(directoryUrl) === 'https:',
    'acme-directory',
    'an https:// URL without a password',
  )
  const onlyRoots =
    caPem.length <= MAX_CA_BYTES && parseCertificates(caPem).length > 0 && !caPem.includes('PRIVATE KEY')
  check(
    caPem === '' || onlyRoots,
    'acme-ca',
    `at most ${MAX_CA_BYTES} bytes of certificates in PEM format, without a key`,
  )
  check((eabKeyId === '') === (eabSecret === ''), 'eab-key-id', 'given together with --eab-secret')
  check(/^[\w+/=-]*$/.test(credentialIn(view, eabSecret)), 'eab-secret', 'a secret with a key in base64url')
  validateDns(view, settings)
}

function validateDns(view: ReadView, { challenge, dnsProvider, dnsSecret, dnsResolver }: AcmeSettings): void {
  const protocol = protocolOf(dnsProvider)
  const known =
    isPlugin(dnsProvider) || dnsProvider.startsWith('/') || ['rfc2136:', 'http:', 'https:'].includes(protocol)
  check(
    dnsProvider === '' || known,
    'dns-provider',
    'a plugin of acme.sh such as dns_cf (Cloudflare), rfc2136://HOST[:PORT], an http(s):// URL without a password, or an absolute path',
  )
  check(['', 'http', 'dns'].includes(challenge), 'challenge', '"http" or "dns"')
  check(challenge !== 'dns' || known, 'dns-provider', 'given together with --challenge dns')
  check(dnsResolver === '' || isServerAddress(dnsResolver), 'dns-resolver', 'an IP address with an optional port')
  requireSafeDnsCommand(dnsProvider, [...view.list('user')].flatMap(listGrants))
  const credential = credentialIn(view, dnsSecret)
  if (protocol === 'rfc2136:') parseTsigKey(credential)
  if (!isPlugin(dnsProvider)) return
  const hasVariables = Object.keys(parseVariables(credential)).length > 0
  check(hasVariables, 'dns-secret', `a secret with the variables of ${dnsProvider}, as NAME=value lines`)
}

function check(valid: boolean, option: string, allowed: string): void {
  if (!valid) throw invalidArgument('bad-acme-setting', `--${option} must be ${allowed}`, { facts: { option } })
}

/** Returns '' if the text is not a URL or contains credentials. The status shows the URL to every client. */
function protocolOf(text: string): string {
  const url = URL.parse(text)
  return url && url.hostname !== '' && url.username === '' && url.password === '' ? url.protocol : ''
}

function isServerAddress(text: string): boolean {
  const url = URL.parse(`dns://${text}`)
  if (url?.host !== text || url.port === '0') return false
  return isIP(url.hostname.replace(/^\[|\]$/g, '')) !== 0
}
