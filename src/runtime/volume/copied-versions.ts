/**
 * Remembers which version of each file a copy has. A version is an inode with its change time (ctime), which every
 * change sets, and no program can choose. It includes the size, because a long write appends without a new time. Pure.
 *
 * This is a hash table with linear probing. It needs 16 bytes for each slot, where a `Map` of paths would need 150.
 */
import type { FileFacts } from '../tree/index.ts'

/** 128 MB. Further files are not remembered, so they always count as changed. */
const MAX_SLOTS = 2 ** 23
const MIN_SLOTS = 4
const MAX_LOAD = 0.75
/** The key of an unused slot, and the version of a forgotten path. No hash has this value. */
const NONE = 0

type Version = Pick<FileFacts, 'ino' | 'ctimeMs' | 'size'>

export class CopiedVersions {
  /** Pairs of the hash of a path and the hash of its version. */
  #slots = new Float64Array(2 * MIN_SLOTS)
  #used = 0

  /** Any bytes are safe: a corrupt entry matches no file. */
  static decode(bytes: Uint8Array): CopiedVersions {
    const versions = new CopiedVersions()
    versions.#rebuild(new Float64Array(new Uint8Array(bytes).buffer, 0, Math.floor(bytes.length / 8)))
    return versions
  }

  encode(): Uint8Array {
    const pairs = this.#listPairs()
    return new Uint8Array(pairs.buffer, 0, pairs.byteLength)
  }

  /** Leaves out the forgotten paths. */
  #listPairs(): Float64Array {
    const pairs = new Float64Array(2 * this.#used)
    let length = 0
    for (let at = 0; at < this.#slots.length; at += 2) {
      if (this.#slots[at + 1] === NONE) continue
      pairs[length] = this.#slots[at] ?? NONE
      pairs[length + 1] = this.#slots[at + 1] ?? NONE
      length += 2
    }
    return pairs.subarray(0, length)
  }

  has(path: string, version: Version): boolean {
    const key = hashPath(path)
    return this.#slots[this.#find(key) + 1] === hashVersion(key, version)
  }

  add(path: string, version: Version): void {
    const key = hashPath(path)
    this.#set(key, hashVersion(key, version))
  }

  forget(path: string): void {
    this.#slots[this.#find(hashPath(path)) + 1] = NONE
  }

  #set(key: number, version: number): void {
    const isFull = (): boolean => this.#used >= (this.#slots.length / 2) * MAX_LOAD
    if (isFull() && this.#slots.length < 2 * MAX_SLOTS) this.#rebuild(this.#listPairs())
    const at = this.#find(key)
    if (this.#slots[at] === NONE) {
      if (isFull()) return
      this.#used += 1
    }
    this.#slots[at] = key
    this.#slots[at + 1] = version
  }

  /** Replaces the table with one that has room for all pairs, and for half as many again. */
  #rebuild(pairs: Float64Array): void {
    const slots = 2 ** Math.ceil(Math.log2((1.5 * (pairs.length / 2)) / MAX_LOAD + MIN_SLOTS))
    this.#slots = new Float64Array(2 * Math.min(slots, MAX_SLOTS))
    this.#used = 0
    for (let at = 0; at < pairs.length; at += 2) {
      const key = pairs[at] ?? NONE
      const version = pairs[at + 1] ?? NONE
      if (Number.isSafeInteger(key) && key > 0 && version !== NONE) this.#set(key, version)
    }
  }

  /** Returns the index of the key's slot, or of the unused slot that it would get. */
  #find(key: number): number {
    const mask = this.#slots.length - 1
    let at = ((key >>> 0) << 1) & mask
    while (this.#slots[at] !== NONE && this.#slots[at] !== key) at = (at + 2) & mask
    return at
  }
}

const numbers = new Float64Array(4)
const words = new Uint32Array(numbers.buffer)

const hashPath = (path: string): number => hashWords(path.length, (at) => path.charCodeAt(at))

/** Includes the path, so that two paths with the same key only displace each other. */
function hashVersion(key: number, { ino, ctimeMs, size }: Version): number {
  numbers[0] = key
  numbers[1] = ino
  numbers[2] = ctimeMs
  numbers[3] = size
  return hashWords(words.length, (at) => words[at] ?? 0)
}

/** Returns 52 bits, and never 0. A cryptographic hash would take longer than the system call that lists the file. */
function hashWords(count: number, read: (at: number) => number): number {
  let low = 1
  let high = 2
  for (let at = 0; at < count; at += 1) {
    low = scramble(low ^ read(at))
    high = scramble(high + low)
  }
  return (high >>> 12) * 2 ** 32 + (scramble(low ^ high) >>> 0) + 1
}

/** Spreads each bit over all 32 bits, with the constants of MurmurHash3. */
function scramble(word: number): number {
  const first = Math.imul(word ^ (word >>> 16), 0x85eb_ca6b)
  const second = Math.imul(first ^ (first >>> 13), 0xc2b2_ae35)
  return second ^ (second >>> 16)
}
