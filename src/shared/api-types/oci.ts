/** Types of the OCI image spec (descriptor.md, image-index.md) that responses for images and containers share. */

export interface OciPlatform {
  readonly architecture: string
  readonly os: string
  readonly variant?: string
  readonly 'os.version'?: string
  readonly 'os.features'?: readonly string[]
}

export interface OciDescriptor {
  readonly mediaType: string
  /** For example `sha256:…`. */
  readonly digest: string
  /** In bytes. */
  readonly size: number
  readonly urls?: readonly string[]
  readonly annotations?: Readonly<Record<string, string>>
  readonly data?: string
  readonly platform?: OciPlatform
  readonly artifactType?: string
}
