import { compareBytes } from '../../base/protocol/bytes.ts'
import type { Entry, Key } from '../api/key-api.ts'
import type { LivePrefixOptions, LiveState, Subscribable } from '../api/live-api.ts'
import type { ClientOrReader } from '../api/reader-api.ts'
import { checkFlag, checkInteger, checkNames, checkTimeout, keyPart } from '../calls/arguments.ts'
import { type ReaderInternals, readerInternalsOf } from '../calls/internals.ts'
import { mirror } from './mirror.ts'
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
 * The keys that begin with `prefix` and their values, in the order of a scan. Each change gives a
 * new map, in which the other values are the same objects.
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
      let entries = sorted(Array.from(copy.keys(), (key) => copy.getEntry(key) as Entry<V>))
      const read = (): ReadonlyMap<string, V> => {
        return new Map(Array.from(entries, ({ key, value }) => [key, value]))
      }
      show(copy, read)
      for await (const changes of batches) {
        const written = [...changes.values()].filter((entry) => entry !== undefined)
        entries = sorted(entries.filter(({ key }) => !changes.has(key)).concat(written))
        show(copy, read)
      }
    }
  })
}

function identityOf<V>(client: ReaderInternals<V>, parts: readonly unknown[]) {
  const id = parts.map((part) => (part instanceof Uint8Array ? part.join() : part)).join(' ')
  return { client, decoder: client.namespace.codec, id }
}

const sorted = <V>(entries: Entry<V>[]): Entry<V>[] =>
  entries.sort((a, b) => compareBytes(a.keyBytes, b.keyBytes))
