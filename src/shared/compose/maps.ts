/** As `Map.getOrInsertComputed`, which Safari 18 lacks. The dashboard loads Compose files too. */
export function getOrCreate<Key, Value extends object>(
  map: { get(key: Key): Value | undefined; set(key: Key, value: Value): unknown },
  key: Key,
  create: () => NoInfer<Value>,
): Value {
  const value = map.get(key) ?? create()
  map.set(key, value)
  return value
}

/** As `Map.groupBy`, for items with any number of keys. */
export function indexBy<T>(
  items: Iterable<T>,
  keysOf: (item: T) => readonly string[],
): ReadonlyMap<string, readonly T[]> {
  const index = new Map<string, T[]>()
  for (const item of items) for (const key of new Set(keysOf(item))) getOrCreate(index, key, () => []).push(item)
  return index
}
