/** Finds the plugins that the administrator runs: by their sockets, or by files with their addresses. */
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { invalidArgument } from '../base/errors.ts'
import type { PluginAddress } from './call.ts'
import { flag, object, parseJson, text } from './shape.ts'

/** Plugins have Docker's paths built in. Earlier rows win. */
const PLACES = [
  { folder: '/run/docker/plugins', endings: ['.sock'] },
  { folder: '/etc/docker/plugins', endings: ['.spec', '.json'] },
  { folder: '/usr/lib/docker/plugins', endings: ['.spec', '.json'] },
]
/** Names come from clients and become parts of paths. */
const NAME = /^\w[\w.-]{0,199}$/
const TLS_CONFIG = object({ InsecureSkipVerify: flag, CAFile: text, CertFile: text, KeyFile: text })

export interface PluginFile {
  readonly path: string
  /** Changes when the file is replaced, for example because the plugin has started again. */
  readonly version: string
}

export function socketPluginNames(): readonly string[] {
  const entries = PLACES.flatMap(({ folder }) => (existsSync(folder) ? readdirSync(folder) : []))
  return [...new Set(entries.map((entry) => entry.replace(/\.(sock|spec|json)$/, '')))].filter(findPluginFile)
}

export function findPluginFile(name: string): PluginFile | undefined {
  if (!NAME.test(name)) return undefined
  const path = PLACES.flatMap(({ folder, endings }) =>
    endings.flatMap((ending) => [join(folder, name + ending), join(folder, name, name + ending)]),
  ).find(existsSync)
  return path === undefined
    ? undefined
    : { path, version: `${path} ${statSync(path, { throwIfNoEntry: false })?.ctimeMs ?? 0}` }
}

/** @throws invalid-argument `bad-plugin-address`, `bad-plugin-json` */
export function addressIn({ path }: PluginFile): PluginAddress {
  if (path.endsWith('.sock')) return { root: '/', socket: path }
  const content = readFileSync(path, 'utf8').trim()
  const json = path.endsWith('.json') ? content : JSON.stringify({ Addr: content })
  const { Addr, TLSConfig } = parseJson(json, object({ Addr: text, TLSConfig: TLS_CONFIG }), path)
  if (Addr.startsWith('unix://')) return { root: '/', socket: Addr.slice('unix://'.length) }
  const url = URL.parse(Addr.replace(/^tcp:/, 'http:'))
  if (url?.protocol !== 'http:' && url?.protocol !== 'https:')
    throw invalidArgument(
      'bad-plugin-address',
      `${path} must contain an address with unix://, tcp://, http:// or https://`,
    )
  const [ca, cert, key] = [TLSConfig.CAFile, TLSConfig.CertFile, TLSConfig.KeyFile].map((file) =>
    file === '' ? undefined : readFileSync(file),
  )
  return { url, tls: { ca, cert, key, rejectUnauthorized: !TLSConfig.InsecureSkipVerify } }
}
