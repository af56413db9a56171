/**
 * The names of the images that the cluster builds for releases.
 *
 *     build.invalid/shop/web                       a placeholder: the image is not built yet
 *     build.invalid/shop/web:1a2b3c4d5e6f@sha256:… the result; its tag is the start of its digest
 *
 * No registry can have this name (RFC 6761).
 */
export const BUILT_PREFIX = 'build.invalid/'

/** Makes an image of a file or directory that tasks mount. */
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

/** Returns the placeholder of an image that only other builds use. No service can have this name. */
export const toBasePlaceholder = (stack: string, name: string): string => `${toPlaceholder(stack, name)}/base`

export const isBasePlaceholder = (placeholder: string): boolean => placeholder.split('/').length > 3

/** Returns the placeholder of the image that holds a mounted file or directory. @param tree the digest of its upload */
export const toShippedPlaceholder = (stack: string, tree: string): string =>
  toPlaceholder(stack, `files-${tree.slice(7, 31)}`)

export const isShippedPlaceholder = (placeholder: string): boolean => /\/files-[a-f\d]{24}$/.test(placeholder)

export const isPlaceholder = (image: string): boolean => image.startsWith(BUILT_PREFIX) && !/[:@]/.test(image)

/** Returns `build 1a2b3c4d5e6f` for a built image, and any other text as it is. */
export const formatBuiltImage = (image: string): string =>
  image.startsWith(BUILT_PREFIX) ? image.replace(/^[^:]*:(\w{12})(@.*)?$/, 'build $1') : image

/** Returns the name and tag of a built image. @param digest of its manifest */
export const toBuiltTag = (placeholder: string, digest: string): string => `${placeholder}:${digest.slice(7, 19)}`

/** A tree of files that a user sends for the builds of a stack. */
export interface TreeUpload {
  readonly stack: string
  /** The id of a deployer; '' for an admin. */
  readonly uploaderId: string
  /** The digest of the top directory. */
  readonly tree: string
}

/**
 * Returns the name under which nodes keep the files that one user has uploaded for a stack. A build reads only its
 * own user's files, so knowing a digest is no right to read.
 *
 * @param uploaderId the id of a deployer; '' for admins
 */
export const toUploadScope = (stack: string, uploaderId: string): string =>
  uploaderId === '' ? stack : `${stack}/${uploaderId}`

/**
 * If any node has this label with the value `true`, those nodes build instead of the managers. With `.STACK` at its
 * end, it lets a node take the builds of that stack which no other node may or can take.
 */
export const BUILDER_LABEL = 'essaim.builder'

export const formatBuilderCommand = (stack: string): string =>
  `essaim node update --label-add ${BUILDER_LABEL}.${stack}=true NODE`
