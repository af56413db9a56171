/** Parses platforms and chooses the best entry of an index. Pure. */
import { invalidArgument, unlessMalformed } from '../../shared/base/errors.ts'
import type { OciDescriptor, OciPlatform } from '../../shared/api-types/images.ts'

const ARCHITECTURES: Readonly<Record<string, string>> = {
  x86_64: 'amd64',
  'x86-64': 'amd64',
  x64: 'amd64',
  aarch64: 'arm64',
  ia32: '386',
  i386: '386',
  armhf: 'arm',
  armel: 'arm',
  mipsel: 'mipsle',
  ppc64el: 'ppc64le',
}

/** A platform of one word must be one of these. */
const SYSTEMS = ['linux', 'windows', 'darwin', 'macos', 'freebsd']
const GO_ARCHITECTURE = /^(386|amd64|arm(64)?|loong64|mips(64)?(le)?|ppc64(le)?|riscv64|s390x|sparc64|wasm)$/

function normalised(platform: OciPlatform): OciPlatform {
  const os = platform.os.toLowerCase()
  const given = platform.architecture.toLowerCase()
  const architecture = ARCHITECTURES[given] ?? given
  const variant = defaultVariant(architecture, given, platform.variant?.toLowerCase())
  return variant === undefined ? { os, architecture } : { os, architecture, variant }
}

function defaultVariant(architecture: string, given: string, variant: string | undefined): string | undefined {
  if (architecture === 'arm64' && (variant === undefined || variant === '' || variant === '8' || variant === 'v8'))
    return undefined
  if (architecture === 'arm' && (variant === undefined || variant === '')) return given === 'armel' ? 'v6' : 'v7'
  if (variant === undefined || variant === '') return undefined
  return /^\d/.test(variant) ? `v${variant}` : variant
}

/** Returns the platform for a value of `process.arch`. */
export function machinePlatform(nodeArch: string): OciPlatform {
  return normalised({ os: 'linux', architecture: nodeArch })
}

/**
 * Parses `os[/arch[/variant]]`, `arch` alone, or the JSON object of newer API versions.
 *
 * @throws invalid-argument `bad-platform`
 */
export function parsePlatform(text: string, hostPlatform: OciPlatform): OciPlatform {
  if (text.trim().startsWith('{')) return parseJson(text)
  const parts = text.split('/')
  if (parts.length > 3) throw bad(text)
  for (const [index, part] of parts.entries())
    if (!/^[\w.-]+$/.test(part))
      throw invalidArgument(
        'bad-platform',
        `invalid platform: "${part}" is an invalid ${index === 0 ? 'OS ' : ''}component of "${text}"`,
      )
  const [first = '', architecture, variant] = parts
  if (architecture !== undefined)
    return normalised({ os: first, architecture, ...(variant === undefined ? {} : { variant }) })
  if (SYSTEMS.includes(first.toLowerCase())) return { ...hostPlatform, os: first.toLowerCase() }
  const platform = normalised({ os: hostPlatform.os, architecture: first })
  if (GO_ARCHITECTURE.test(platform.architecture)) return platform
  throw invalidArgument('bad-platform', `"${text}": unknown operating system or architecture`)
}

function parseJson(text: string): OciPlatform {
  const value = unlessMalformed(() => JSON.parse(text) as Partial<OciPlatform> | null)
  const platform =
    typeof value?.os === 'string' &&
    typeof value.architecture === 'string' &&
    unlessMalformed(() => normalised(value as OciPlatform))
  if (platform) return platform
  throw bad(text)
}

function bad(text: string): Error {
  return invalidArgument('bad-platform', `"${text}": invalid platform`)
}

/**
 * Returns how well an offered platform fits: a higher number is better, undefined means that it does not fit. An ARM
 * machine also runs lower variants. An amd64 machine also runs the architecture without a variant.
 */
export function platformFit(requested: OciPlatform, offered: OciPlatform): number | undefined {
  const want = normalised(requested)
  const have = normalised(offered)
  if (want.os !== have.os || want.architecture !== have.architecture) return undefined
  if (want.variant === have.variant) return 100
  const wantLevel = variantLevel(want)
  const haveLevel = variantLevel(have)
  return haveLevel <= wantLevel ? haveLevel : undefined
}

function variantLevel(platform: OciPlatform): number {
  if (platform.variant === undefined)
    return platform.architecture === 'amd64' ? 1 : platform.architecture === 'arm64' ? 8 : 0
  const digits = Number(/\d+/.exec(platform.variant)?.[0] ?? Number.NaN)
  return Number.isNaN(digits) ? 99 : digits
}

/** Returns the best entry of an index for a platform. Entries that are not images, such as attestations, never fit. */
export function selectManifest(manifests: readonly OciDescriptor[], requested: OciPlatform): OciDescriptor | undefined {
  let best: { readonly entry: OciDescriptor; readonly fit: number } | undefined
  for (const entry of manifests) {
    const fit =
      entry.platform === undefined ? (manifests.length === 1 ? 0 : undefined) : platformFit(requested, entry.platform)
    if (fit !== undefined && (best === undefined || fit > best.fit)) best = { entry, fit }
  }
  return best?.entry
}

/** Formats a platform, for example `linux/amd64` or `linux/arm/v7`. */
export function formatPlatform(platform: OciPlatform): string {
  return [platform.os, platform.architecture, platform.variant]
    .filter((part) => part !== undefined && part !== '')
    .join('/')
}

/**
 * Like `parsePlatform`, but returns undefined if the request names no platform.
 *
 * @throws invalid-argument `bad-platform` if the text is malformed
 */
export const parseGivenPlatform = (text: string | undefined, host: OciPlatform): OciPlatform | undefined =>
  text ? parsePlatform(text, host) : undefined
