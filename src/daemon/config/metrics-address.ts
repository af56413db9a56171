/** Parses the address of `--metrics-addr`. */
import { invalidArgument } from '../../base/errors.ts'

/** Accepts `127.0.0.1:9323`, `[::1]:9323` and `:9323`. @throws `configuration` */
export function parseMetricsAddress(address: string): { readonly host: string; readonly port: number } {
  const found = /^(\[[0-9a-fA-F:]+\]|[^:[\]]*):(\d{1,5})$/.exec(address)
  const port = Number(found?.[2] ?? Number.NaN)
  if (found?.[1] === undefined || !(port <= 65_535))
    throw invalidArgument('configuration', `--metrics-addr: "${address}" is not address:port`)
  const host = found[1].replace(/^\[|\]$/g, '')
  return { host: host === '' ? '0.0.0.0' : host, port }
}
