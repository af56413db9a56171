/** The options and the output of `essaim http` that concern certificates. */
import { invalidArgument, messageOf } from '../shared/base/errors.ts'
import type { DomainCertificate, HttpRoute, HttpStatus } from '../shared/api-types/http.ts'
import type { OptionValues } from './command.ts'
import { readTextFile } from './text-files.ts'

export const CERTIFICATE_OPTIONS = [
  { flags: '--acme-ca <file>', help: 'Root certificate to trust when connecting to the authority or the DNS webhook' },
  { flags: '--acme-directory <url>', help: "Directory of the certificate authority (default: Let's Encrypt)" },
  {
    flags: '--challenge <string>',
    help: 'ACME challenge for names without a wildcard ("http", "dns") (default "http")',
  },
  {
    flags: '--dns-provider <string>',
    help: 'Sets TXT records: a plugin of acme.sh (dns_cf), rfc2136://HOST, a webhook URL, or a command path',
  },
  { flags: '--dns-resolver <ip>', help: 'DNS server to ask whether a TXT record is visible' },
  { flags: '--dns-secret <secret>', help: 'Secret with the credentials for the DNS provider' },
  { flags: '--eab-key-id <string>', help: 'Key id of the external account binding' },
  { flags: '--eab-secret <secret>', help: 'Secret with the key of the external account binding' },
  { flags: '--email <string>', help: 'Your address for the certificate authority; setting it accepts the terms' },
]

/**
 * Returns the fields of `POST /http/enable` for these options.
 *
 * @throws invalid-argument `bad-option` if the file given to `--acme-ca` is unusable
 */
export function certificateSettings(options: OptionValues): object {
  const caFile = options['acmeCa'] as string | undefined
  return {
    AcmeCA: caFile && readRoots(caFile),
    AcmeDirectory: options['acmeDirectory'],
    Challenge: options['challenge'],
    DnsProvider: options['dnsProvider'],
    DnsResolver: options['dnsResolver'],
    DnsSecret: options['dnsSecret'],
    EabKeyID: options['eabKeyId'],
    EabSecret: options['eabSecret'],
    Email: options['email'],
  }
}

function readRoots(file: string): string {
  try {
    return readTextFile(file)
  } catch (error) {
    throw invalidArgument('bad-option', `invalid argument "${file}" for "--acme-ca": ${messageOf(error)}`)
  }
}

/** Returns the lines of `essaim http status`. */
export function certificateLines({ Certificates, AcmeDirectory, Email, DnsProvider }: HttpStatus): readonly string[] {
  const authority = AcmeDirectory || (Email === '' ? 'none' : "Let's Encrypt")
  const valid = Certificates.filter(({ State }) => State === 'valid')
  return [
    `Certificate authority: ${authority}${Email && ` (${Email})`}`,
    ...(DnsProvider === '' ? [] : [`DNS provider: ${DnsProvider}`]),
    `Certificates: ${valid.length} of ${Certificates.length} valid`,
    ...Certificates.map((certificate) => {
      const { Domain, Source, Reason, NextAttempt } = certificate
      const next = NextAttempt === null ? '' : `; next attempt at ${NextAttempt.replace(/\.\d+/, '')}`
      return ` ${Domain}: ${formatValidity(certificate)}${Source && `, from ${Source}`}${Reason && `; ${Reason}`}${next}`
    }),
  ]
}

function formatValidity({ State, Expires }: DomainCertificate): string {
  return Expires === null ? State : `${State === 'valid' ? 'until' : State} ${Expires.replace(/T.*/, '')}`
}

/** Returns the certificate column of `essaim http ls`. A route with several names shows the earliest expiry. */
export function expiryIn({ Certificates }: HttpStatus): (route: HttpRoute) => string {
  const byDomain = new Map(Certificates.map((certificate) => [certificate.Domain, certificate]))
  return ({ Domains }) => {
    const used = Domains.flatMap((domain) => byDomain.get(domain) ?? [])
    const [first] = used.sort((left, right) => (left.Expires ?? '').localeCompare(right.Expires ?? ''))
    return first ? formatValidity(first) : '-'
  }
}
