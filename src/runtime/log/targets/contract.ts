/** Declares the destinations that a container's lines are forwarded to. */
import type { OutputStream } from '../../container/attach-socket.ts'

export interface LogMessage {
  readonly stream: OutputStream
  readonly timestampNs: bigint
  /** The text without its newline. */
  readonly text: Buffer
  /** Whether the line continues in the next message of the same stream. */
  readonly partial: boolean
}

export interface LogTarget {
  /**
   * Sends one message. Messages are sent in order.
   *
   * @throws the system's error when the destination is unreachable; the target cannot be used afterwards
   */
  send(message: LogMessage): Promise<void>
  close(): void
}

/** The container that writes the log, as it was when it started. */
export interface LogOrigin {
  readonly tag: string
  readonly containerId: string
  readonly containerName: string
  readonly imageName: string
  readonly imageId: string
  readonly command: string
  /** When the container was created, in RFC 3339. */
  readonly created: string
  readonly attributes: Readonly<Record<string, string>>
}
