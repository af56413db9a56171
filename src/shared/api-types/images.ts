/** Engine API: images, commit, distribution and the lines of progress streams, versions 1.24 to 1.55. */
import type { HealthConfig, StringSet } from './containers.ts'
import type { OciDescriptor, OciPlatform } from './oci.ts'

export type * from './routes/images.ts'

export type { OciDescriptor, OciPlatform }

/** Defaults for containers of the image. The image's config blob has the same object in its field `config`. */
export interface ImageConfig {
  readonly Hostname?: string
  readonly Domainname?: string
  readonly User?: string
  readonly ExposedPorts?: StringSet | null
  readonly Env?: readonly string[] | null
  readonly Cmd?: readonly string[] | null
  readonly Entrypoint?: readonly string[] | null
  readonly Healthcheck?: HealthConfig | null
  readonly ArgsEscaped?: boolean
  readonly Image?: string
  readonly Volumes?: StringSet | null
  readonly WorkingDir?: string
  readonly OnBuild?: readonly string[] | null
  readonly Labels?: Readonly<Record<string, string>> | null
  readonly StopSignal?: string
  readonly StopTimeout?: number
  readonly Shell?: readonly string[] | null
}

/** `GET /images/json`. */
export interface ImageSummary {
  readonly Containers: number
  /** In seconds since the Unix epoch. */
  readonly Created: number
  readonly Id: string
  readonly Labels: Readonly<Record<string, string>> | null
  readonly ParentId: string
  readonly Descriptor?: OciDescriptor
  readonly RepoDigests: readonly string[] | null
  readonly RepoTags: readonly string[] | null
  readonly SharedSize: number
  readonly Size: number
  /** Only before API 1.44. */
  readonly VirtualSize?: number
}

export interface GraphDriverData {
  readonly Data: Readonly<Record<string, string>> | null
  readonly Name: string
}

/** `GET /images/{name}/json`. */
export interface ImageInspect {
  readonly Id: string
  readonly RepoTags: readonly string[]
  readonly RepoDigests: readonly string[]
  readonly Parent: string
  readonly Comment: string
  readonly Created?: string
  readonly Container?: string
  readonly ContainerConfig?: ImageConfig | null
  readonly DockerVersion: string
  readonly Author: string
  readonly Config: ImageConfig | null
  readonly Architecture: string
  readonly Variant?: string
  readonly Os: string
  readonly OsVersion?: string
  readonly Size: number
  readonly VirtualSize?: number
  readonly GraphDriver: GraphDriverData
  readonly RootFS: { readonly Type: string; readonly Layers?: readonly string[] }
  readonly Metadata: { readonly LastTagTime: string }
  readonly Descriptor?: OciDescriptor
  readonly Identity?: ImageIdentity | undefined
}

/** Who signed an image, and where this node pulled or built it. Loading an archive or adding a tag proves nothing. */
export interface ImageIdentity {
  readonly Signature?: readonly SignatureIdentity[]
  readonly Pull?: readonly { readonly Repository: string }[]
  readonly Build?: readonly { readonly CreatedAt: string | undefined }[]
}

/** A verified signature. If the check has failed, only `Error` is set. */
export interface SignatureIdentity {
  readonly Name?: string
  readonly Timestamps?: readonly SignatureTimestamp[]
  readonly Signer?: SignerIdentity
  readonly SignatureType?: 'bundle-v0.3'
  readonly Error?: string
  readonly Warnings?: readonly string[]
}

export interface SignatureTimestamp {
  readonly Type: 'Tlog' | 'TimestampAuthority'
  readonly URI: string
  readonly Timestamp: string
}

/** The identity in the signer's certificate. `Issuer` is the OpenID Connect provider that has identified the signer. */
export interface SignerIdentity {
  readonly CertificateIssuer: string
  readonly SubjectAlternativeName: string
  readonly Issuer?: string
  readonly BuildSignerURI?: string
  readonly BuildSignerDigest?: string
  readonly RunnerEnvironment?: string
  readonly SourceRepositoryURI?: string
  readonly SourceRepositoryDigest?: string
  readonly SourceRepositoryRef?: string
  readonly SourceRepositoryIdentifier?: string
  readonly SourceRepositoryOwnerURI?: string
  readonly SourceRepositoryOwnerIdentifier?: string
  readonly BuildConfigURI?: string
  readonly BuildConfigDigest?: string
  readonly BuildTrigger?: string
  readonly RunInvocationURI?: string
  readonly SourceRepositoryVisibilityAtSigning?: string
}

/** An entry of an image's index, or its only manifest. Sizes are in bytes, and count what is on this node. */
export interface ManifestSummary {
  readonly ID: string
  readonly Descriptor: OciDescriptor
  readonly Available: boolean
  readonly Size: { readonly Content: number; readonly Total: number }
  readonly Kind: 'image' | 'attestation' | 'unknown'
  readonly ImageData?: {
    readonly Platform: OciPlatform
    readonly Identity: ImageIdentity | undefined
    readonly Size: { readonly Unpacked: number }
    readonly Containers: readonly string[]
  }
  /** The digest of the manifest that the attestation describes. */
  readonly AttestationData?: { readonly For: string }
}

/** `GET /images/{name}/attestations`. */
export interface AttestationStatement {
  readonly Descriptor: OciDescriptor
  readonly PredicateType: string
  readonly Statement?: unknown
}

/** `GET /images/{name}/history`, newest first. */
export interface ImageHistoryItem {
  readonly Id: string
  /** In seconds since the Unix epoch. */
  readonly Created: number
  readonly CreatedBy: string
  readonly Tags: readonly string[] | null
  readonly Size: number
  readonly Comment: string
}

export interface ImageDeleteItem {
  readonly Untagged?: string
  readonly Deleted?: string
}

export interface ImagesPruneReport {
  readonly ImagesDeleted: readonly ImageDeleteItem[] | null
  readonly SpaceReclaimed: number
}

/** `GET /distribution/{name}/json`. */
export interface DistributionInspect {
  readonly Descriptor: OciDescriptor
  readonly Platforms: readonly OciPlatform[] | null
}

export interface ImageSearchResult {
  readonly star_count: number
  readonly is_official: boolean
  readonly name: string
  readonly is_automated: boolean
  readonly description: string
}

/** Credentials in the header `X-Registry-Auth`, as JSON in base64url. */
export interface AuthConfig {
  readonly username?: string
  readonly password?: string
  readonly auth?: string
  readonly email?: string
  readonly serveraddress?: string
  readonly identitytoken?: string
  readonly registrytoken?: string
}

/** One line of the progress stream of a pull, push, load, import or build. */
export interface ProgressMessage {
  readonly stream?: string
  readonly status?: string
  readonly id?: string
  readonly progress?: string
  readonly progressDetail?: { readonly current?: number; readonly total?: number; readonly hidecounts?: boolean }
  readonly aux?: unknown
  readonly errorDetail?: { readonly code?: number; readonly message: string }
  readonly error?: string
}
