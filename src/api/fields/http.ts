/** The fields of `/http` requests. A field that is absent keeps its value. */
import { fieldsUnder, type Field } from '../convert/field.ts'

const HTTPS = { test: 'test/e2e/https.test.ts' }

export const HTTP_ENABLE_FIELDS: readonly Field[] = fieldsUnder('', [
  ['HttpPort', 'integer', 'port for HTTP on every node; 80 at first'],
  ['HttpsPort', 'integer', 'port for HTTPS on every node; 443 at first'],
  ['TrustedProxies', 'texts', 'subnets of proxies whose X-Forwarded-* headers are kept'],
  ['Email', 'text', 'contact address for the certificate authority'],
  ['AcmeDirectory', 'text', "URL of the authority's directory; empty for Let's Encrypt", HTTPS],
  ['AcmeCA', 'text', 'further roots for the authority and the DNS webhook, as PEM', HTTPS],
  ['EabKeyID', 'text', 'key id of the external account binding', HTTPS],
  ['EabSecret', 'text', 'name of the secret with its key', HTTPS],
  ['Challenge', 'text', 'http or dns', HTTPS],
  ['DnsProvider', 'text', 'rfc2136://host, the URL of a webhook, or the path of a command', HTTPS],
  ['DnsSecret', 'text', 'name of the secret with its credentials', HTTPS],
  ['DnsResolver', 'text', 'DNS server that is asked whether a record is visible', HTTPS],
])
