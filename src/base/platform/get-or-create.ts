interface Store<K, V> {
  get(key: K): V | undefined
  set(key: K, value: V): unknown
}

/** Returns the value of `key` in a Map or WeakMap, after storing a new one if there is none. */
export function getOrCreate<K, V>(map: Store<K, V>, key: K, create: () => NoInfer<V>): V {
  const found = map.get(key)
  if (found !== undefined) return found
  const created = create()
  map.set(key, created)
  return created
}
