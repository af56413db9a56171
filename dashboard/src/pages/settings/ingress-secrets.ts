/** The secrets that the HTTP ingress uses, although no service mounts them. */
import { useLive } from '../../data/live.ts'
import { useMay } from '../../data/user.ts'
import { formatList } from '../../ui/index.ts'

/** Returns a function that says what the ingress needs a secret for, or returns ''. Only admins may know that. */
export function useIngressUse(): (secretName: string) => string {
  const http = useLive(useMay('admin') ? 'GET /http' : undefined, { on: ['secret'] }).data
  return (secretName) => {
    if (http?.Enabled !== true) return ''
    if (secretName === http.DnsSecret || secretName === http.EabSecret) return 'Orders of certificates'
    const domains = http.Certificates.filter(({ Source }) => Source === `secret ${secretName}`).map(
      ({ Domain }) => Domain,
    )
    return domains.length > 0 ? `HTTPS for ${formatList(domains)}` : ''
  }
}
