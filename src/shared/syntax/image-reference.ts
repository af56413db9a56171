/** Parses image references as users write them. The grammar is in github.com/distribution/reference. */
import { invalidArgument } from '../base/errors.ts'

/** Returns the Engine API's path for an image. */
export const imagePath = (reference: string): string =>
  `/images/${reference.split('/').map(encodeURIComponent).join('/')}`

/** Splits `host:5000/name:tag` into name and tag. The tag is '' when there is none. */
export function splitReference(reference: string): { readonly name: string; readonly tag: string } {
  const at = reference.lastIndexOf('@')
  if (at > 0) return { name: reference.slice(0, at), tag: reference.slice(at + 1) }
  const colon = reference.lastIndexOf(':')
  return colon > reference.lastIndexOf('/')
    ? { name: reference.slice(0, colon), tag: reference.slice(colon + 1) }
    : { name: reference, tag: '' }
}

/** Converts a platform such as `linux/arm64/v8` to the JSON that the API expects. */
export function platformQuery(platform: string | undefined): string | undefined {
  if (platform === undefined || platform === '') return undefined
  const [os, architecture, variant] = platform.split('/')
  return JSON.stringify({
    ...(architecture === undefined ? { architecture: os } : { architecture, os }),
    ...(variant !== undefined && { variant }),
  })
}

const HUB = 'docker.io'
const OFFICIAL = 'library'
/** Maximum length of a repository name. */
const MAX_NAME_LENGTH = 255

const isDomain = (first: string): boolean =>
  /[.:]/.test(first) || first === 'localhost' || first !== first.toLowerCase()

/** Returns a reference with its registry and namespace, which short names omit. */
export function canonical(reference: string): string {
  const [first = '', ...rest] = reference.split('/')
  if (rest.length === 0) return `${HUB}/${OFFICIAL}/${reference}`
  return isDomain(first) ? reference : `${HUB}/${reference}`
}

const COMPONENT = '[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*'
const HOST =
  '(?:[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?(?:\\.[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?)*|\\[[0-9a-fA-F:]+\\])(?::\\d+)?'
const REFERENCE = new RegExp(
  `^(${HOST}/${COMPONENT}(?:/${COMPONENT})*)(?::([\\w][\\w.-]{0,127}))?(?:@([A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,}))?$`,
)

/**
 * Checks an image reference.
 * @throws invalid-argument `reference` with the message of Docker's client
 */
export function checkReference(reference: string): void {
  const fault = (why = ''): Error => invalidArgument('reference', `invalid reference format${why}`)
  if (/^[0-9a-f]{64}$/.test(reference))
    throw invalidArgument(
      'reference',
      `invalid repository name (${reference}), cannot specify 64-byte hexadecimal strings`,
    )
  const full = canonical(reference)
  const path = full.slice(full.indexOf('/') + 1).replace(/[:@].*$/, '')
  if (path !== path.toLowerCase()) throw fault(`: repository name (${path}) must be lowercase`)
  const found = REFERENCE.exec(full)
  if (found?.[1] === undefined) throw fault()
  if (found[1].length > MAX_NAME_LENGTH)
    throw fault(`: repository name must not be more than ${MAX_NAME_LENGTH} characters`)
}

/** Returns the short form of a reference, without the parts that `canonical` adds. */
function familiar(reference: string): string {
  return reference.replace(new RegExp(`^(?:index\\.)?${HUB.replace('.', '\\.')}/(?:${OFFICIAL}/(?=[^/]+$))?`), '')
}

/**
 * Returns a service's image in its short form, with a tag or digest. Returns an invalid reference unchanged, so that
 * the engine refuses it.
 */
export function taggedImage(image: string): string {
  const short = familiar(image)
  return short.includes('@') ? short : withImpliedTag(short)
}

/** Adds `:latest` to a reference without a tag. A digest stays at the end. */
export function withImpliedTag(reference: string): string {
  return reference.replace(/^[^@]*/, (name) => (/:[^/]*$/.test(name) ? name : `${name}:latest`))
}

/** Returns whether two references are spellings of one name, such as `web` and `docker.io/library/web:latest`. */
export const isSameImage = (left: string | undefined, right: string | undefined): boolean =>
  left !== undefined && right !== undefined && left !== '' && taggedImage(left) === taggedImage(right)

/** Returns whether `pinned` is the name `tag` with a digest. */
export const isVersionOf = (pinned: string, tag: string): boolean =>
  pinned.includes('@') && isSameImage(pinned.replace(/@.*/, ''), tag)

/** Returns an image's name without its tag and digest. */
export const repositoryOf = (image: string): string => image.replace(/@.*/s, '').replace(/:[^/]*$/, '')

/** Returns the name and tag of an image without its digest. All spellings of a tag give the same result. */
export const tagIn = (image: string): string => taggedImage(image.replace(/@.*/s, ''))

/** Returns whether a release has built the image, or a deployer has loaded it. No registry has such a name. */
export const isClusterImage = (image: string): boolean => /^[^/]+\.invalid\//.test(image)
