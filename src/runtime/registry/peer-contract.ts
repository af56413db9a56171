/** Declares another node of the cluster as a source of image blobs. */
import type { Readable } from 'node:stream'

export interface BlobRequest {
  readonly start: number
  readonly signal?: AbortSignal | undefined
  /** The node checks its copy before it sends it. Used after a digest did not match. */
  readonly verify?: boolean
  /** The caller offers the blob to other nodes while it arrives, and accepts it from a node that does the same. */
  readonly passesOn?: boolean
  /** The node refuses while it sends to as many others as it would by itself. */
  readonly unlessBusy?: boolean
}

export interface OpenedBlob {
  readonly body: Readable
  readonly size: number
  /** The bytes come from another node than the one that was asked. */
  readonly isPassedOn?: boolean
}

export interface BlobSource {
  /** Name of the node, for messages and logs. */
  readonly name: string
  /**
   * Opens a blob from byte `start` to its end. The reader verifies the digest.
   *
   * @throws not-found `no-such-blob`; permission-denied; unavailable when the node cannot be reached; data-loss
   * `peer-damaged` when the node's copy was corrupt and has been deleted; unavailable `referral-failed` for any failure
   * of a node to which this one has referred
   */
  open(digest: string, request: BlobRequest): Promise<OpenedBlob>
}
