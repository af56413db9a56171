/**
 * Checks the linearizability of calls on a set that only grows. Members are unique, and a read returns the whole set.
 * So the reads determine the order, and the check is exact without a search.
 */

export interface Addition {
  readonly value: string
  readonly startMs: number
  /** Infinity until the response arrives. */
  endMs: number
  /** `refused` means that the response guaranteed that nothing was changed. */
  outcome: 'acknowledged' | 'refused' | 'unknown'
}

export interface Observation {
  readonly startMs: number
  readonly endMs: number
  readonly values: ReadonlySet<string>
}

export class SetHistory {
  readonly additions: Addition[] = []
  readonly observations: Observation[] = []

  add(value: string, startMs: number): Addition {
    const addition: Addition = { value, startMs, endMs: Infinity, outcome: 'unknown' }
    this.additions.push(addition)
    return addition
  }

  observe(observation: Observation): void {
    this.observations.push(observation)
  }

  /** Returns the violations of linearizability. The last observation must come after all other calls. */
  violations(): readonly string[] {
    return [...this.#foreign(), ...this.#missed(), ...this.#early(), ...this.#forks(), ...this.#outOfOrder()]
  }

  #foreign(): readonly string[] {
    const begun = new Set(this.additions.map(({ value }) => value))
    const refused = new Set(this.additions.filter(({ outcome }) => outcome === 'refused').map(({ value }) => value))
    return this.observations.flatMap(({ values }) =>
      [...values].flatMap((value) => {
        if (!begun.has(value)) return [`${value} was read but never added`]
        return refused.has(value) ? [`${value} was refused but appears in a read`] : []
      }),
    )
  }

  /** A read sees everything that was acknowledged before it began. */
  #missed(): readonly string[] {
    const acknowledged = this.additions.filter(({ outcome }) => outcome === 'acknowledged')
    return this.observations.flatMap(({ startMs, values }) =>
      acknowledged
        .filter(({ value, endMs }) => endMs < startMs && !values.has(value))
        .map(({ value }) => `${value} was acknowledged but is missing in the read at ${Math.round(startMs)} ms`),
    )
  }

  /** A read sees nothing that began after it ended. */
  #early(): readonly string[] {
    return this.observations.flatMap(({ endMs, values }) =>
      this.additions
        .filter(({ value, startMs }) => startMs > endMs && values.has(value))
        .map(({ value }) => `${value} was seen before it was added`),
    )
  }

  /** Of any two reads, one contains the other. If they did not overlap, the later contains the earlier. */
  #forks(): readonly string[] {
    const bySize = [...this.observations].sort((a, b) => a.values.size - b.values.size)
    const found: string[] = []
    for (const [at, larger] of bySize.entries()) {
      const smaller = bySize[at - 1]
      for (const value of smaller?.values ?? [])
        if (!larger.values.has(value)) found.push(`${value} is in one read but not in a larger one`)
      const later = bySize
        .slice(0, at)
        .find(({ values, startMs }) => values.size < larger.values.size && startMs > larger.endMs)
      if (later !== undefined)
        found.push(`the read at ${Math.round(later.startMs)} ms has fewer values than an earlier one`)
    }
    return found
  }

  /** A read that sees an addition also sees all additions that ended before it began. */
  #outOfOrder(): readonly string[] {
    const startOf = new Map(this.additions.map(({ value, startMs }) => [value, startMs]))
    const settled = this.additions.filter(({ outcome }) => outcome === 'acknowledged')
    return this.observations.flatMap(({ values }) => {
      const newest = Math.max(-Infinity, ...[...values].map((value) => startOf.get(value) ?? -Infinity))
      return settled
        .filter(({ value, endMs }) => endMs < newest && !values.has(value))
        .map(({ value }) => `${value} is missing in a read that has a later addition`)
    })
  }
}
