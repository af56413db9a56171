/**
 * Limits the work or the memory that hostile input can cause. A limit for each value is not enough, because a short
 * input can use a large value many times. So all uses spend from one allowance. It counts units, such as bytes or
 * comparisons, instead of time, so that the same input always has the same result. Pure.
 */
export class Allowance {
  #left: number
  readonly #refusal: () => Error

  /** @param refusal creates the error for input that needs more than `units` */
  constructor(units: number, refusal: () => Error) {
    this.#left = units
    this.#refusal = refusal
  }

  /** Subtracts units. Call this before the work is done. @throws the refusal when the allowance is used up */
  spend(units: number): void {
    this.#left -= units
    if (this.#left < 0) throw this.#refusal()
  }
}
