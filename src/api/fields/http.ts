/** The fields of `/http` requests. A field that is absent keeps its value. */
import { fieldsUnder, type Field } from '../convert/field.ts'

export const HTTP_ENABLE_FIELDS: readonly Field[] = fieldsUnder('', [
  ['HttpPort', 'integer', 'port for HTTP on every node; 80 at first'],
  ['HttpsPort', 'integer', 'port for HTTPS on every node; 443 at first'],
  ['TrustedProxies', 'texts', 'subnets of proxies whose X-Forwarded-* headers are kept'],
  ['Email', 'text', 'contact address for the certificate authority'],
])
