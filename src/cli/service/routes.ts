/** The option `--route HOST[/PATH]=PORT`. It writes Traefik's labels for users who do not know them. */
import { hash } from 'node:crypto'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { OptionRow } from './option-rows.ts'

const ROUTE = /^([\w-]+(?:\.[\w-]+)*)(\/[\w./~%@+-]*)?(?:=(\d+))?$/
const FORM = 'HOST[/PATH]=PORT'

export const ROUTES: OptionRow = {
  path: ['Labels'],
  create: [{ flags: '--route <route>', list: true, help: `Send HTTPS requests to a port of the tasks (${FORM})` }],
  update: [
    { flags: '--route-add <route>', list: true, help: `Add or update an HTTPS route (${FORM})` },
    { flags: '--route-rm <route>', list: true, help: 'Remove an HTTPS route (HOST[/PATH])' },
  ],
  value({ command, flags }, before) {
    const flag = command === 'create' ? 'route' : 'route-add'
    const added = flags.list(flag) ?? []
    const removed = flags.list('route-rm') ?? []
    if (added.length + removed.length === 0) return undefined
    const labels = new Map(Object.entries((before ?? {}) as Record<string, string>))
    for (const text of removed) {
      const { router, service } = parseRoute(text, 'route-rm')
      if (!labels.has(`${router}rule`)) throw badRoute(text, 'route-rm', 'the service has no such route')
      for (const key of labels.keys()) if (key.startsWith(router) || key.startsWith(service)) labels.delete(key)
    }
    for (const text of added) {
      const { name, router, service, rule, port } = parseRoute(text, flag)
      if (!(port >= 1 && port <= 65_535)) throw badRoute(text, flag, `use ${FORM}, with a port from 1 to 65535`)
      labels.set(`${router}rule`, rule).set(`${router}tls`, 'true').set(`${router}service`, name)
      labels.set(`${service}loadbalancer.server.port`, String(port))
    }
    return Object.fromEntries(labels)
  },
}

const badRoute = (text: string, flag: string, why: string): Error =>
  invalidArgument('bad-route', `invalid argument "${text}" for "--${flag}" flag: ${why}`)

function parseRoute(text: string, flag: string) {
  const [, host, path = '/', port] = ROUTE.exec(text) ?? []
  if (host === undefined) throw badRoute(text, flag, `use ${FORM}, such as app.example.org/shop=8080`)
  const place = host.toLowerCase() + path
  // Punctuation becomes `-`, so `a.b` and `a-b` would get the same router name. The hash keeps them apart.
  const name = `${place}-${hash('sha256', place).slice(0, 4)}`.toLowerCase().replaceAll(/\W+/g, '-')
  return {
    name,
    router: `traefik.http.routers.${name}.`,
    service: `traefik.http.services.${name}.`,
    rule: `Host(\`${host}\`)${path === '/' ? '' : ` && PathPrefix(\`${path}\`)`}`,
    port: Number(port),
  }
}
