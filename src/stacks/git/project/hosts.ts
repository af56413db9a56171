/** Finds the hosts of a project's routes, and replaces them for a preview. Pure. */
import type { ReleaseRequest, ReleaseService } from '../../../shared/api-types/releases.ts'
import { invalidArgument } from '../../../shared/base/errors.ts'
import { parseLabels } from '../../../shared/compose/values.ts'
import { hostOf, hostsOf, parseRoutes, wantsRoutes, type Labels } from '../../../shared/http-routes/index.ts'

const RULE_LABEL = /^traefik\.http\.routers\.[^.]+\.rule$/i
/** A preview has no ports of its own, and gets certificates only for the hosts of its rules. */
const DROPPED_LABEL = /^traefik\.(tcp\.|udp\.|http\.routers\.[^.]+\.tls\.domains)/i
const PORT_LABEL = /^traefik\.(.*\.)?(port|server\.url)$/i
/** Values in quotes come first, so that a path is not taken for a matcher. */
const HOST_MATCHER =
  /`[^`]*`|"(?:[^"\\]|\\.)*"|\bHost(Regexp|Header)?\s*\(((?:\s*(?:`[^`]*`|"(?:[^"\\]|\\.)*")\s*,?)*)\)/gi

export const labelsOf = ({ Spec }: ReleaseService): Labels => parseLabels(Spec['Labels'])

/** @param names of the services, in the order of the file */
export function sortAsInFile(services: readonly ReleaseService[], names: readonly string[]): readonly ReleaseService[] {
  const rank = ({ Spec }: ReleaseService): number => names.indexOf(String(Spec['Name']))
  return services.toSorted((a, b) => rank(a) - rank(b))
}

/** Returns the address of the first host in the file, or ''. */
export function findUrl({ Services }: ReleaseRequest, names: readonly string[]): string {
  const routers = sortAsInFile(Services, names).flatMap(
    (service) => parseRoutes(String(service.Spec['Name']), labelsOf(service), [1]).routers,
  )
  const [host] = routers.flatMap(({ terms }) => hostsOf(terms))
  if (host === undefined) return ''
  const isSecure = routers.some(({ terms, certificates }) => certificates.length > 0 && hostsOf(terms).includes(host))
  return `${isSecure ? 'https' : 'http'}://${host}`
}

/** The first host of the project becomes `login.example.org`. `api.shop.com` then becomes `login-api.example.org`. */
export class PreviewHosts {
  readonly #label: string
  readonly #suffix: string
  readonly #ofOthers: readonly string[]
  /** By the hosts in the file. */
  readonly #hosts = new Map<string, string>()

  constructor(label: string, domain: string, otherLabels: readonly string[] = []) {
    this.#label = label
    this.#suffix = domain.slice(1)
    this.#ofOthers = otherLabels.map((other) => other + this.#suffix)
  }

  get first(): string {
    return this.#label + this.#suffix
  }

  /**
   * Returns the labels of a service with the preview's hosts.
   *
   * @param ports the service's TCP ports. A preview does not publish them, so a label has to name the port of a route
   * @throws invalid-argument `compose-file` if a route could still get requests for another host
   */
  rewrite(name: string, original: Labels, ports: readonly number[]): Labels {
    const kept = Object.entries(original).filter(([key]) => !DROPPED_LABEL.test(key))
    const isHttp = kept.some(([key]) => /^traefik\.(?!enable$)/i.test(key))
    if (!wantsRoutes(original) || !isHttp)
      return Object.fromEntries(kept.filter(([key]) => !/^traefik\./i.test(key) || isHttp))
    const labels = Object.fromEntries(
      kept.map(([key, value]) => [key, RULE_LABEL.test(key) ? this.#toRule(value) : value]),
    )
    const { routers, unreadable, balancers } = parseRoutes(name, labels, [1])
    const own = [this.first, ...this.#hosts.values()]
    const hosts = routers.flatMap(({ terms, certificates }) => [...terms.map(hostOf), ...certificates.flat()])
    if (unreadable.length > 0 || !hosts.every((host) => own.includes(host ?? '')))
      throw invalidArgument(
        'compose-file',
        `service ${name}: a preview needs a valid label traefik.http.routers.NAME.rule for each route`,
      )
    const needsPort = ports.length > 0 && !kept.some(([key]) => PORT_LABEL.test(key))
    for (const balancer of needsPort ? balancers.keys() : [])
      labels[`traefik.http.services.${balancer}.loadbalancer.server.port`] = String(Math.min(...ports))
    return labels
  }

  #toRule(rule: string): string {
    const found = new Set<string>()
    const replaced = rule.replaceAll(
      HOST_MATCHER,
      (whole: string, kind: string | undefined, values: string | undefined) => {
        if (values === undefined) return whole
        const names =
          kind?.toLowerCase() === 'regexp' ? [''] : values.split(',').map((each) => each.trim().slice(1, -1))
        const hosts = [...new Set(names.map((each) => this.#toHost(each.toLowerCase())))]
        for (const host of hosts) found.add(host)
        return `Host(${hosts.map((host) => `\`${host}\``).join(', ')})`
      },
    )
    return found.size > 0 ? replaced : `Host(\`${this.first}\`) && (${replaced})`
  }

  /** A pattern, and a variable that the previews lack, stand for the first host. */
  #toHost(original: string): string {
    if (original === '' || original.includes('*') || original === this.first) this.#hosts.set(original, this.first)
    const taken = [...this.#hosts.values(), ...this.#ofOthers]
    const base = `${this.#label}-${
      original
        .replace(/\..*/, '')
        .replaceAll(/[^a-z\d]+/g, '')
        .slice(0, 30) || 'other'
    }`
    let host = this.#hosts.get(original) ?? this.first
    for (let number = 1; !this.#hosts.has(original) && taken.includes(host); number += 1)
      host = `${base}${number === 1 ? '' : number}${this.#suffix}`
    this.#hosts.set(original, host)
    return host
  }
}
