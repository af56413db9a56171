/** The certificates of a process. They can be replaced while it runs. */

/** Certificates and key as PEM. */
export interface NodeCredentials {
  /** Trusted roots; several during a rotation. */
  readonly ca: string
  /** The node's certificate, followed by intermediate certificates. */
  readonly certificate: string
  readonly privateKey: string
}

export interface CredentialSource {
  current(): NodeCredentials
  /** Calls the listener after each replacement. Returns a function that unsubscribes. */
  onChange(listener: (credentials: NodeCredentials) => void): () => void
}

export class RotatingCredentials implements CredentialSource {
  #current: NodeCredentials
  readonly #listeners = new Set<(credentials: NodeCredentials) => void>()

  constructor(initial: NodeCredentials) {
    this.#current = initial
  }

  current(): NodeCredentials {
    return this.#current
  }

  replace(credentials: NodeCredentials): void {
    this.#current = credentials
    for (const listener of this.#listeners) listener(credentials)
  }

  onChange(listener: (credentials: NodeCredentials) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }
}
