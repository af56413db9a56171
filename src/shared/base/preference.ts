/** Orders candidates by several criteria. */

/** Sorts by the first criterion in which two items differ: true and high numbers first. Ties keep their order. */
export function sortByPreference<T>(
  items: readonly T[],
  criteria: readonly ((item: T) => number | boolean)[],
): readonly T[] {
  return items.toSorted((a, b) => {
    const deciding = criteria.find((rate) => rate(a) !== rate(b))
    return deciding === undefined ? 0 : Number(deciding(b)) - Number(deciding(a))
  })
}
