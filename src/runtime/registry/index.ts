/**
 * Transfers images to and from registries over HTTP, and between the nodes of the cluster.
 *
 * Promises: all received content is verified by digest before it gets a name. An interrupted download resumes where it
 * stopped. Credentials are sent only to their registry and are never stored. Plain HTTP and unverified TLS are used
 * only for loopback addresses and `--insecure-registry`.
 *
 * Callers: the image service uses the part for registries. The worker passes other nodes (`httpPeer`) to
 * `ImageService.ensure`. It also serves its own blobs with `serveBlobs`, on a server that requires client certificates
 * of the cluster.
 */
export { DEFAULT_REGISTRY_OPTIONS, type RegistryOptions } from './endpoints.ts'
export type { BlobSource } from './peer-contract.ts'
export { bareHost, DOWNLOAD_HEADER, DownloadPolicy, type LoopbackAccess } from './destinations.ts'
export { isMissingImage } from './registry-error.ts'
export { requireLeastRate } from './least-rate.ts'
export { PEER_PATH, httpPeer, serveBlobs, type PeerRequest, type Permit } from './peer.ts'
