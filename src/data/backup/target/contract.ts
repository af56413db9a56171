/** The storage that holds the repositories. */
import type { Readable } from 'node:stream'

export interface StoredFile {
  readonly name: string
  readonly size: number
}

export interface Download {
  readonly size: number
  readonly body: Readable
}

/**
 * Paths are those of restic's REST protocol, below a repository's name: `cluster/config`, `volume-x/data/<hash>`.
 * Every method throws unavailable `backup-target` if the target fails or does not answer.
 */
export interface Target extends AsyncDisposable {
  /** Creates the directories of a repository. Does nothing if they exist. */
  createDirectories(repository: string): Promise<void>
  /** Lists a directory such as `cluster/keys`. A missing directory is empty. */
  list(directory: string): Promise<readonly StoredFile[]>
  /** Returns undefined for a missing file. */
  size(path: string): Promise<number | undefined>
  /** Returns undefined for a missing file. `range` is the value of the HTTP header. */
  read(path: string, range?: string): Promise<Download | undefined>
  /** Stores a file. After a failure, a part of it may exist. */
  upload(path: string, file: Download): Promise<void>
  /** Stores a file completely or not at all. restic cannot open a repository with a truncated index or snapshot. */
  write(path: string, data: Buffer): Promise<void>
  /** Does nothing for a missing file. */
  remove(path: string): Promise<void>
}

export interface RestRequest {
  readonly method: 'GET' | 'HEAD' | 'POST' | 'DELETE'
  readonly path: string
  readonly headers: Readonly<Record<string, string>>
  readonly body?: Readable
}

export interface RestReply extends Download {
  readonly status: number
}

/** A server that speaks restic's REST protocol, version 2. */
export interface RestServer extends AsyncDisposable {
  send(request: RestRequest): Promise<RestReply>
  /** Returns what the server has logged about its last failure, or ''. */
  explain(): Promise<string>
  /** Renames a file. Absent if an upload is atomic by itself. */
  rename?(from: string, to: string): Promise<void>
  /** Writes a file to the disk. Absent if the server does that. */
  sync?(path: string): Promise<void>
}

/** A request fails if nothing is transferred for this time. */
export const TARGET_SILENCE_MS = 120_000
