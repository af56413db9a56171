/** Formats network addresses. Pure. */

/** Returns `host:port`. An IPv6 address gets brackets. */
export function joinHostPort({ host, port }: { readonly host: string; readonly port: number | string }): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
}
