import type { Packet, Recipient } from './api.ts'
import { brokerOfName, clientKeys, decodeMessage, encodeMessage, packetName } from './layout.ts'
import type { Store } from './store.ts'

export interface QueueEntry {
  readonly clientId: string
  readonly op: { readonly put: string; readonly value: Uint8Array; readonly ttl?: number }
}

export async function enqueue(
  store: Store,
  entries: readonly QueueEntry[],
  addsData: boolean
): Promise<void> {
  await Promise.all(
    entries.map(({ clientId, op }) => store.write(clientKeys(clientId).queued, [op], { addsData }))
  )
}

/** Deletes the packets of a client's queue whose topic `isDropped`. */
export async function dropQueued(
  store: Store,
  clientId: string,
  isDropped: (topic: string) => boolean
): Promise<void> {
  const { queued } = clientKeys(clientId)
  const keys: string[] = []
  for await (const { key, value } of store.scan(queued)) {
    if (isDropped(decodeMessage(value).topic ?? '')) keys.push(key)
  }
  await Promise.all(keys.map((key) => store.write(queued, [{ delete: key }])))
}

/** Returns one entry for each client, with the highest QoS that it subscribed to. */
export function queueEntriesOf(
  recipients: readonly Recipient[],
  packet: Packet,
  ttl: number | undefined
): QueueEntry[] {
  const qosByClient = new Map<string, number>()
  for (const { clientId, qos = 2 } of recipients) {
    const granted = Math.min(qos, packet.qos ?? 0)
    qosByClient.set(clientId, Math.max(granted, qosByClient.get(clientId) ?? 0))
  }
  // Reset the fields that apply only to the hop from the publisher to the broker.
  const cleared = { retain: false, dup: false, messageId: undefined, length: undefined }
  const valueByQos: Uint8Array[] = []
  return [...qosByClient].map(([clientId, qos]) => {
    const { queued } = clientKeys(clientId)
    valueByQos[qos] ??= encodeMessage({ ...packet, ...cleared, qos })
    const op = { put: queued + packetName(packet), value: valueByQos[qos] }
    return { clientId, op: ttl === undefined ? op : { ...op, ttl } }
  })
}

/**
 * Returns the names of a client's queued packets, oldest first. Packets of different brokers are
 * interleaved by revision. Those of one broker are sorted by packet number, because retained
 * messages are queued late.
 */
export async function queuedNames(store: Store, clientId: string): Promise<string[]> {
  const { queued } = clientKeys(clientId)
  const rows = (await store.keys(queued)).map(({ key, revision }) => {
    const name = key.slice(queued.length)
    return { name, revision, broker: brokerOfName(name) }
  })
  const newestFirst = Map.groupBy(rows.toReversed(), ({ broker }) => broker)
  rows.sort((a, b) => a.revision - b.revision)
  return rows.flatMap(({ broker }) => newestFirst.get(broker)?.pop()?.name ?? [])
}
