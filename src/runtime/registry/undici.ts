/**
 * Exports the parts of undici that are used. Load this module with `await import('./undici.ts')`, because undici takes
 * 6 MB.
 *
 * The module also fixes a problem of the bundle: a dynamically imported CommonJS package has no named exports there.
 */
import { Agent, Dispatcher, ProxyAgent, type buildConnector } from 'undici'
import { findProxy } from './proxy-rules.ts'

export { Agent, interceptors, request } from 'undici'

interface AgentOptions extends Agent.Options {
  readonly connect?: buildConnector.BuildOptions
}

/**
 * Returns a dispatcher that uses the machine's proxies. undici's own `EnvHttpProxyAgent` has other rules than dockerd:
 * it ignores subnets in `NO_PROXY`, for example, and sends requests for `localhost` to the proxy.
 *
 * @param directHost is never reached through a proxy
 */
export function createAgent(options: AgentOptions = {}, directHost?: string): Dispatcher {
  const direct = new Agent(options)
  const proxies = new Map<string, ProxyAgent>()
  const choose = (target: URL): Dispatcher => {
    const proxy = target.hostname === directHost ? undefined : findProxy(target, process.env)
    if (proxy === undefined) return direct
    const create = (uri: string) => new ProxyAgent({ ...options, uri, requestTls: options.connect ?? {} })
    return proxies.getOrInsertComputed(proxy.href, create)
  }
  const forAll = (end: (agent: Dispatcher) => Promise<void>) => Promise.all([direct, ...proxies.values()].map(end))
  const dispatch: Dispatcher['dispatch'] = (request, handler) =>
    choose(new URL(request.origin ?? '')).dispatch(request, handler)
  return Object.assign(new Dispatcher(), {
    dispatch,
    close: () => forAll((agent) => agent.close()),
    destroy: () => forAll((agent) => agent.destroy()),
  })
}
