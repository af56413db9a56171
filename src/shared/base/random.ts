/** Randomness as a component, so that a seed reproduces a simulation. */

export interface Random {
  /** Returns an integer from 0 to `bound` - 1. `bound` is at most 2^32. */
  below(bound: number): number
  /** Returns `count` random bytes. */
  bytes(count: number): Uint8Array
}

/** Returns a small reproducible generator (mulberry32), for simulations and tests. Do not use it for keys. */
export function seededRandom(seed: number): Random {
  let state = seed >>> 0
  const next = (): number => {
    state = (state + 0x6d2b79f5) >>> 0
    let mixed = state
    mixed = Math.imul(mixed ^ (mixed >>> 15), mixed | 1)
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61)
    return (mixed ^ (mixed >>> 14)) >>> 0
  }
  return {
    below: (bound) => Math.floor((next() / 2 ** 32) * bound),
    bytes: (count) => Uint8Array.from({ length: count }, () => next() & 0xff),
  }
}
