import { Qlobber } from 'qlobber'
import type { Packet } from './api.ts'
import { checkSize, decodeMessage, encodeMessage, RETAINED, TOPIC_BYTES_MAX } from './layout.ts'
import type { Store } from './store.ts'
import { checkTopic, isHiddenFrom, MQTT_SYNTAX } from './topics.ts'

export function checkRetainedTopic(topic: unknown): string {
  return checkSize('topic of a retained message', checkTopic(topic), TOPIC_BYTES_MAX)
}

/** An empty payload deletes the retained message of the topic. */
export async function storeRetained(store: Store, packet: Packet): Promise<void> {
  const key = RETAINED + checkRetainedTopic(packet.topic)
  const op = packet.payload?.length ? { put: key, value: encodeMessage(packet) } : { delete: key }
  await store.write(key, [op])
}

export async function* findRetained(
  store: Store,
  filters: readonly string[]
): AsyncIterable<Packet> {
  for (const filter of filters) {
    const [prefix = ''] = filter.split(/[+#]/, 1)
    // `a/#` also matches `a`.
    const exact = filter === `${prefix}#` ? prefix.slice(0, -1) : filter
    if (!/[+#]/.test(exact) && isStorable(exact)) {
      const entry = await store.get(RETAINED + exact)
      if (entry !== undefined) yield decodeMessage(entry.value)
    }
    if (prefix === filter || !isStorable(prefix)) continue
    const matcher = new Qlobber<true>(MQTT_SYNTAX)
    matcher.add(filter, true)
    for await (const { key, value } of store.scan(RETAINED + prefix)) {
      const topic = key.slice(RETAINED.length)
      if (matcher.match(topic).length > 0 && !isHiddenFrom(filter, topic))
        yield decodeMessage(value)
    }
  }
}

const isStorable = (topic: string): boolean => Buffer.byteLength(topic) <= TOPIC_BYTES_MAX
