/** As `Map.getOrInsertComputed`, which Safari 18 lacks. The dashboard loads Compose files too. */
export function getOrCreate<Key, Value extends object>(
  map: Map<Key, Value>,
  key: Key,
  create: () => NoInfer<Value>,
): Value {
  const value = map.get(key) ?? create()
  map.set(key, value)
  return value
}
