/** Translates the labels of Traefik 1 to those of Traefik 3. Source: https://doc.traefik.io/traefik/migration/v1-to-v2/ */
import type { Labels } from './label-tree.ts'

/** Returns the labels with those of Traefik 1 replaced. Its router and service get the given name. */
export function fromVersion1(labels: Labels, name: string): Labels {
  const router = `traefik.http.routers.${name}`
  const balancer = `traefik.http.services.${name}.loadbalancer`
  const middleware = `traefik.http.middlewares.${name}`
  const renamed = new Map([
    ['port', `${balancer}.server.port`],
    ['protocol', `${balancer}.server.scheme`],
    ['backend.loadbalancer.stickiness', `${balancer}.sticky.cookie`],
    ['backend.healthcheck.path', `${balancer}.healthcheck.path`],
    ['backend.healthcheck.interval', `${balancer}.healthcheck.interval`],
    ['frontend.passhostheader', `${balancer}.passhostheader`],
    ['frontend.entrypoints', `${router}.entrypoints`],
    ['frontend.priority', `${router}.priority`],
    ['frontend.redirect.entrypoint', `${middleware}-1.redirectscheme.scheme`],
    ['frontend.whitelist.sourcerange', `${middleware}-2.ipallowlist.sourcerange`],
    ['frontend.whitelistsourcerange', `${middleware}-2.ipallowlist.sourcerange`],
    ['frontend.auth.basic', `${middleware}-3.basicauth.users`],
  ])
  const translate = (key: string, value: string): Labels => {
    const old = key.toLowerCase().replace(/^traefik\./, '')
    if (old === 'frontend.rule') return ruleLabels(value, router, `${middleware}-5`)
    const section = old
      .replace(/^frontend\.auth\.(basic|digest|forward)\./, `${middleware}-3.$1auth.`)
      .replace(/^frontend\.headers\./, `${middleware}-4.headers.`)
    return { [renamed.get(old) ?? (section === old ? key : section)]: value }
  }
  const entries = Object.entries(labels).flatMap(([key, value]) => Object.entries(translate(key, value)))
  const added = entries.flatMap(([key]) => (key.startsWith(middleware) && !(key in labels) ? [key.split('.')[3]] : []))
  const [key, named] = entries.find(([each]) => each.toLowerCase() === `${router}.middlewares`) ?? [
    `${router}.middlewares`,
    '',
  ]
  if (added.length > 0) entries.push([key, [named, ...[...new Set(added)].sort()].join()])
  return Object.fromEntries(entries)
}

/** Translates a rule such as `Host:a.example.org,b.example.org;PathPrefixStrip:/shop`. */
function ruleLabels(rule: string, router: string, middleware: string): Labels {
  const labels: Record<string, string> = {}
  const matchers = rule.split(';').flatMap((part) => {
    const [matcher = '', values = ''] = part.trim().split(/:(.*)/s)
    if (matcher.endsWith('Strip')) labels[`${middleware}.stripprefix.prefixes`] = values
    const quoted = values.split(',').map((value) => `\`${value.trim()}\``)
    return matcher === '' ? [] : `${matcher.replace(/Strip$/, '')}(${quoted.join(', ')})`
  })
  return { ...labels, [`${router}.rule`]: matchers.join(' && ') }
}
