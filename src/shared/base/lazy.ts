/**
 * Loads a part at its first use. Unlike `promise ??= load()`, it tries again after a failure, such as EMFILE in an
 * import.
 */
export class Lazy<T> {
  readonly #create: () => Promise<T>
  #loading: Promise<T> | undefined

  constructor(create: () => Promise<T>) {
    this.#create = create
  }

  /** Concurrent calls share one attempt. */
  readonly load = (): Promise<T> =>
    (this.#loading ??= this.#create().catch((error: unknown) => {
      this.#loading = undefined
      throw error
    }))

  /** Returns undefined if the part has not been used. */
  async ifLoaded(): Promise<T | undefined> {
    return this.#loading
  }
}
