/** Checks a new target of alerts. Pure. No message quotes a URL, because it contains a password. */
import { AlertTarget, type AlertSubscription } from '../../../proto/gen/objects.ts'
import { ALERT_FORMATS, type AlertCreateRequest, type AlertFormat } from '../../shared/api-types/status.ts'
import { invalidArgument } from '../../shared/base/errors.ts'

const MAX_URL_LENGTH = 2_000
const MAX_RECIPIENTS = 20
const MAX_STACKS = 100
const STACK = /^[a-z\d][\w.-]{0,62}$/i
const MAX_CA_LENGTH = 32 * 1_024
const CERTIFICATE = /-----BEGIN CERTIFICATE-----[\w+/=\s]+-----END CERTIFICATE-----/g
const ADDRESS = /^[^\s\p{Cc}@<>,;"]{1,64}@[\w.-]{1,253}$/u

const badField = (field: string, allowed: string): Error =>
  invalidArgument('bad-alert-target', `invalid ${field}: use ${allowed}`, { facts: { field } })

/** @throws invalid-argument `bad-alert-target` */
export function parseTarget(request: AlertCreateRequest): AlertTarget {
  const { URL: text = '', Name = '', Format = '', To = [], From = '', CA = '' } = request
  const url = text.length > MAX_URL_LENGTH ? null : URL.parse(text)
  if (url === null || !/^(http|smtp)s?:$/.test(url.protocol) || url.hostname === '')
    throw badField('URL', 'https://…, http://…, smtp://user:password@host:587 or smtps://user:password@host')
  if (/%(?![\da-f]{2})/i.test(url.username + url.password))
    throw badField('URL', '%25 for a percent sign in the password')
  if (!/^([a-z\d][\w.-]{0,62})?$/i.test(Name)) throw badField('Name', 'up to 63 letters, digits, dots, - and _')
  const format = Format || guessFormat(url)
  if (!(ALERT_FORMATS as readonly string[]).includes(format)) throw badField('Format', ALERT_FORMATS.join(', '))
  const isMail = url.protocol.startsWith('smtp')
  if (isMail !== (format === 'email')) throw badField('Format', 'email for smtp URLs, and only for those')
  if (!isMail && (To.length > 0 || From !== '')) throw badField(From ? 'From' : 'To', 'it only with an smtp URL')
  if (isMail && (To.length === 0 || To.length > MAX_RECIPIENTS || !To.every((address) => ADDRESS.test(address))))
    throw badField('To', `1 to ${MAX_RECIPIENTS} addresses such as you@example.org`)
  if (From !== '' && !ADDRESS.test(From)) throw badField('From', 'an address such as essaim@example.org')
  // A key in the same file is not stored.
  const caPem = CA.length > MAX_CA_LENGTH ? '' : (CA.match(CERTIFICATE) ?? []).join('\n')
  if (CA !== '' && caPem === '') throw badField('CA', 'certificates in PEM format, up to 32 kB')
  if (CA !== '' && url.protocol === 'http:') throw badField('CA', 'it only with an https, smtp or smtps URL')
  const subscription = parseSubscription(request)
  if (subscription && format === 'heartbeat')
    throw badField('Format', 'another one with stacks, a severity or releases, because a heartbeat gets no alerts')
  const sender = From || (To[0] ?? '')
  return AlertTarget.create({ name: Name, format, url: url.href, recipients: To, sender, caPem, subscription })
}

/** Returns undefined for the defaults, so that equal subscriptions are stored alike. */
function parseSubscription(request: AlertCreateRequest): AlertSubscription | undefined {
  const { Stacks = [], Severity: severity = 'warning', Releases: releases = false } = request
  if (Stacks.length > MAX_STACKS || !Stacks.every((stack) => STACK.test(stack)))
    throw badField('Stacks', `up to ${MAX_STACKS} names of stacks such as shop, each with its own --stack`)
  if (severity === 'none' && !releases) throw badField('Severity', 'none only for a target that gets releases')
  if (Stacks.length === 0 && severity === 'warning' && !releases) return undefined
  return { stacks: [...new Set(Stacks)].sort(), severity, releases }
}

function guessFormat({ protocol, hostname }: URL): AlertFormat {
  if (protocol.startsWith('smtp')) return 'email'
  if (hostname === 'hooks.slack.com') return 'slack'
  if (/(^|\.)discord(app)?\.com$/.test(hostname)) return 'discord'
  if (hostname === 'hc-ping.com') return 'heartbeat'
  return hostname.startsWith('ntfy.') ? 'ntfy' : 'json'
}
