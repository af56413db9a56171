/**
 * The driver's interface to the network. The in-memory transport and the TLS transport pass the same compliance suite.
 */
import type { Member, RaftCredentials, RefusedNodes } from '../contract.ts'
import type { Message } from '../core/index.ts'

/** Destination of a received snapshot. */
export interface SnapshotSink {
  /** Number of bytes already received in an earlier attempt at the same snapshot. The sender continues after them. */
  readonly offset: number
  write(chunk: Uint8Array): Promise<void>
  /** Call when all bytes have arrived. Resolves when the snapshot is on disk and was passed to the core. */
  finish(): Promise<void>
  /** Call when the stream broke. The received bytes may be kept for the next attempt. */
  suspend(): Promise<void>
}

export interface TransportEvents {
  /**
   * Handles messages. Throws on a message that no correct member would send. The transport then ignores the rest and
   * closes the sender's connection.
   */
  onMessages(messages: readonly Message[]): void
  /** Called when a connection to the peer is open, with the address and port that the peer reported. */
  onReachable(peer: Member): void
  /** Called when a connection broke or messages to the peer were dropped, and again for each further failure. */
  onUnreachable(raftId: number): void
  /** Called when a peer reports that this member was removed. */
  onRemoved(): void
  /** Called when a peer starts to send a snapshot. Reject to refuse it. */
  openSnapshot(message: Message): Promise<SnapshotSink>
}

export interface Transport {
  /** Starts to listen and resolves with the port. */
  start(events: TransportEvents): Promise<number>
  stop(): Promise<void>
  /**
   * Sets the peers and their addresses. Closes connections to other members, and reconnects to peers whose address
   * changed.
   */
  setPeers(peers: readonly Member[]): void
  /**
   * Sends each message to its `to`, in order for each peer, without waiting. Messages that do not fit into a peer's
   * queue are dropped and reported with `onUnreachable`.
   */
  send(messages: readonly Message[]): void
  /**
   * Sends a snapshot. `open` returns its bytes from an offset on. Resolves when the snapshot is on the receiver's disk.
   */
  sendSnapshot(message: Message, open: (from: number) => AsyncIterable<Uint8Array>, signal: AbortSignal): Promise<void>
  /** Tells a peer that it is no longer a member. */
  notifyRemoved(raftId: number): void
  isReachable(raftId: number): boolean
  /** Returns the longest round trip to a member, as last measured. Absent if the transport does not measure. */
  roundTripMs?(): number
  setCredentials(credentials: RaftCredentials): void
  /** Closes the connections of these nodes and accepts no new ones. Tells removed nodes about their removal. */
  refuseNodes(nodes: RefusedNodes): void
}
