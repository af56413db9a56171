/** Every view has a URL of the form `#/PAGE/NAME?PARAMETER=VALUE`. */
import { Store, useStore } from '../data/store.ts'

export interface Route {
  /** '' is the overview. */
  readonly page: string
  /** The object that the page shows, or '' for its list. */
  readonly name: string
  readonly params: Readonly<Record<string, string>>
}

export interface PageProps {
  /** The object that the URL names, or '' for the list. */
  readonly name: string
}

type Params = Readonly<Record<string, string | number | undefined>>

function parseRoute(hash: string): Route {
  const [, page = '', name = '', query = ''] = /^#\/([^/?]*)\/?([^?]*)\??(.*)$/.exec(hash) ?? []
  const params = Object.fromEntries(new URLSearchParams(query))
  try {
    return { page, name: decodeURIComponent(name), params }
  } catch {
    return { page, name, params }
  }
}

/** Returns the URL of a view. Empty parameters are left out. */
export function href(page: string, name = '', params: Params = {}): string {
  const query = new URLSearchParams()
  for (const [key, value] of Object.entries(params)) if (value !== undefined && value !== '') query.set(key, `${value}`)
  return `#/${page}${name && `/${encodeURIComponent(name)}`}${query.size > 0 ? `?${query}` : ''}`
}

const route = new Store(parseRoute(location.hash))
addEventListener('hashchange', () => route.set(parseRoute(location.hash)))

export const useRoute = (): Route => useStore(route)

/** Goes to a URL from `href`. It closes the open dialog first, so that Back does not offer its action again. */
export function navigate(url: string): void {
  closeDialog()
  location.hash = url
}

/** Changes parameters of the current view, without a new entry in the browser's history. */
export function setParams(changes: Params): void {
  const { page, name, params } = parseRoute(location.hash)
  history.replaceState(null, '', href(page, name, { ...params, ...changes }))
  route.set(parseRoute(location.hash))
}

/** Like `useState`, but keeps the value in the URL. A missing parameter is ''. */
export function useParam(key: string): [value: string, set: (value: string) => void] {
  return [useRoute().params[key] ?? '', (value) => setParams({ [key]: value })]
}

export function closeDialog(): void {
  setParams({ action: '', target: '' })
}
