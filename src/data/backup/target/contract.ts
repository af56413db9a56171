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
 * The files at a backup target. A path is a repository's name followed by a path of restic's REST protocol, such as
 * `cluster/config` or `volume-x/data/<hash>`.
 *
 * @throws unavailable `backup-target` from every method, if the target fails or does not respond
 */
export interface Target extends AsyncDisposable {
  /** Creates the directories of a repository. Does nothing if they exist. */
  createDirectories(repository: string): Promise<void>
  /** Lists a directory such as `cluster/keys`. A missing directory is empty. */
  list(directory: string): Promise<readonly StoredFile[]>
  /**
   * Returns the size of a file in bytes, or undefined if the file is missing. Except for a repository's `config`, a
   * file that rclone cannot read also counts as missing: this call precedes each upload, so it has to be cheap.
   */
  size(path: string): Promise<number | undefined>
  /** Downloads a file, or returns undefined if it is missing. `range` is the value of an HTTP Range header. */
  read(path: string, range?: string): Promise<Download | undefined>
  /** Stores a file from a stream. A failure may leave a partial file. */
  upload(path: string, file: Download): Promise<void>
  /** Stores a file atomically, because restic cannot open a repository with a truncated index or snapshot. */
  write(path: string, data: Buffer): Promise<void>
  /** Deletes a file. Does nothing if the file is missing. */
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
  /** Returns true if the server's status 404 may stand for any error, as far as its responses so far tell. */
  hidesErrors(): boolean
  /** Returns the server's log message about its last failure, or ''. */
  explain(): Promise<string>
  /**
   * Returns why a file that has got the status 404 cannot be read, or undefined if it really is missing. Without
   * this method, a listing by the server decides.
   */
  explainNotFound?(path: string): Promise<string | undefined>
  /** Creates what holds all repositories, if it is missing. Undefined if the first upload does that. */
  createRoot?(): Promise<void>
  /** Renames a file. Undefined if the server's uploads are already atomic. */
  rename?(from: string, to: string): Promise<void>
  /** Flushes a file to disk. Undefined if that is left to the server. */
  sync?(path: string): Promise<void>
}

/** A request fails if nothing is transferred for this time. */
export const TARGET_SILENCE_MS = 120_000
