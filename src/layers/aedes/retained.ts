import type { Writable } from 'node:stream'
import { Qlobber } from 'qlobber'
import type { Emitter, Listener, Packet } from './api.ts'
import { checkSize, decodeMessage, encodeMessage, RETAINED, TOPIC_BYTES_MAX } from './layout.ts'
import type { Store } from './store.ts'
import { checkTopic, isHiddenFrom, MQTT_SYNTAX } from './topics.ts'

/** The maximum number of rereads of a retained message. If it still changes, it is not sent. */
const REREADS_MAX = 3

export function checkRetainedTopic(topic: unknown): string {
  return checkSize('topic of a retained message', checkTopic(topic), TOPIC_BYTES_MAX)
}

/** An empty payload deletes the retained message of the topic. */
export async function storeRetained(
  store: Store,
  packet: Packet,
  addsData: boolean
): Promise<void> {
  const key = RETAINED + checkRetainedTopic(packet.topic)
  const op = packet.payload?.length ? { put: key, value: encodeMessage(packet) } : { delete: key }
  await store.write(key, [op], { addsData })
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

/**
 * Writes the retained messages to a new subscriber, which already receives live messages. An old
 * message must not arrive after the one that replaced it. So a topic that changes meanwhile is read
 * again, and no message waits in the buffer of `sink`.
 */
export async function sendRetained(
  store: Store,
  emitter: Emitter,
  filters: readonly string[],
  sink: Pick<Writable, 'write'>
): Promise<void> {
  const replaced = new Set<string | undefined>()
  const listener: Listener = ({ topic, retain }, done) => {
    if (retain) replaced.add(topic)
    done()
  }
  for (const filter of filters) emitter.on(filter, listener)
  try {
    for await (const found of findRetained(store, filters)) {
      let packet: Packet | undefined = found
      for (let reads = 0; reads < REREADS_MAX && replaced.delete(found.topic); reads++) {
        const entry = await store.get(RETAINED + found.topic)
        packet = entry && decodeMessage(entry.value)
      }
      if (packet === undefined || replaced.has(found.topic)) continue
      await new Promise((resolve) => sink.write(packet, resolve))
    }
  } finally {
    for (const filter of filters) emitter.removeListener(filter, listener)
  }
}

const isStorable = (topic: string): boolean => Buffer.byteLength(topic) <= TOPIC_BYTES_MAX
