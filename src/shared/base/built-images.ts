/**
 * The names of the images that the cluster builds for releases.
 *
 *     build.invalid/shop/web                       a placeholder: the image is not built yet
 *     build.invalid/shop/web:1a2b3c4d5e6f@sha256:… the result; its tag is the start of its digest
 *
 * No registry can have this name (RFC 6761).
 */
export const BUILT_PREFIX = 'build.invalid/'

/** Makes an image of a file or folder that tasks mount. */
export const SHIPPED_DOCKERFILE = 'FROM scratch\nCOPY . /\n'

/** Returns the placeholder of an image. Parts of an image's name allow fewer characters than the names of services. */
export function toPlaceholder(stack: string, name: string): string {
  const toPart = (text: string): string =>
    text
      .toLowerCase()
      .match(/[a-z\d]+/g)
      ?.join('-') ?? 'x'
  return `${BUILT_PREFIX}${toPart(stack)}/${toPart(name)}`
}

export const isPlaceholder = (image: string): boolean => image.startsWith(BUILT_PREFIX) && !/[:@]/.test(image)

/** Returns `build 1a2b3c4d5e6f` for a built image, and any other text as it is. */
export const formatBuiltImage = (image: string): string =>
  image.startsWith(BUILT_PREFIX) ? image.replace(/^[^:]*:(\w{12})(@.*)?$/, 'build $1') : image

/** Returns the name and tag of a built image. @param digest of its manifest */
export const toBuiltTag = (placeholder: string, digest: string): string => `${placeholder}:${digest.slice(7, 19)}`
