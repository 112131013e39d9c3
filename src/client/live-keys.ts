import { checkFlag, checkInteger, checkNames, checkTimeout, keyPart } from './arguments.ts'
import { type ReaderInternals, readerInternalsOf } from './internals.ts'
import type { Key } from './key-api.ts'
import type { LivePrefixOptions, LiveState, Subscribable } from './live-api.ts'
import { mirror } from './mirror.ts'
import type { MirrorChanges } from './mirror-api.ts'
import type { ClientOrReader } from './reader-api.ts'
import { share } from './shared-subscription.ts'

/**
 * The value of a key, or undefined while it does not exist. All subscribers of a key share one
 * watch.
 * @example
 * const unsubscribe = liveKey(kv, 'mode').subscribe(({ status, data }) => draw(status, data))
 */
export function liveKey<V>(
  kv: ClientOrReader<V>,
  key: Key
): Subscribable<LiveState<V | undefined>> {
  const client = readerInternalsOf(kv, 'liveKey()')
  const ownKey = new Uint8Array(keyPart(key))
  return share({
    ...identityOf(client, ['key', client.namespace.fullKey(key)]),
    async follow(signal, show) {
      const copy = await mirror(kv, { key: ownKey, signal })
      const changes = copy.changes()
      do show(copy, () => copy.get(ownKey))
      while (!(await changes.next()).done)
    }
  })
}

/**
 * The keys that begin with `prefix` and their values, sorted by key. Each change gives a new map,
 * in which the other values are the same objects.
 */
export function livePrefix<V>(
  kv: ClientOrReader<V>,
  prefix: Key,
  options: LivePrefixOptions = {}
): Subscribable<LiveState<ReadonlyMap<string, V>>> {
  const client = readerInternalsOf(kv, 'livePrefix()')
  checkNames(options, ['maxBytes', 'consistent', 'timeout'])
  const range = { ...options, prefix: new Uint8Array(keyPart(prefix)) }
  const settings = [
    checkInteger(options.maxBytes, 'maxBytes', 1),
    checkFlag(options.consistent, 'consistent') ?? false,
    checkTimeout(options.timeout)
  ]
  return share({
    ...identityOf(client, ['prefix', client.namespace.range({}).prefix, range.prefix, ...settings]),
    async follow(signal, show) {
      const copy = await mirror(kv, { ...range, signal })
      const batches = copy.changes()
      let shown: ReadonlyMap<string, V> | undefined
      const read = (changes?: MirrorChanges<V>): ReadonlyMap<string, V> => {
        const before = shown
        // If a value cannot be decoded, the next read starts from the mirror again.
        shown = undefined
        shown = before && changes ? withChanges(before, changes) : sorted(copy)
        return shown
      }
      show(copy, read)
      for await (const changes of batches) show(copy, () => read(changes))
    }
  })
}

function identityOf<V>(client: ReaderInternals<V>, parts: readonly unknown[]) {
  const id = parts.map((part) => (part instanceof Uint8Array ? part.join() : part)).join(' ')
  return { client, decoder: client.namespace.codec, id }
}

function withChanges<V>(before: ReadonlyMap<string, V>, changes: MirrorChanges<V>): Map<string, V> {
  const after = new Map(before)
  for (const [key, entry] of changes) {
    if (entry === undefined) after.delete(key)
    else after.set(key, entry.value)
  }
  return [...changes.keys()].every((key) => before.has(key)) ? after : sorted(after)
}

const sorted = <V>(entries: Iterable<[string, V]>): Map<string, V> =>
  new Map([...entries].sort(([a], [b]) => (a < b ? -1 : 1)))
