/** What a container or a machine has used since its start. */
export interface ResourceCounters {
  readonly cpuUs: number
  /** The current use, without the page cache that the kernel can drop. */
  readonly memoryBytes: number
  readonly readBytes: number
  readonly writtenBytes: number
  readonly receivedBytes: number
  readonly sentBytes: number
}
