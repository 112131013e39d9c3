import type { Packet } from './api.ts'
import { clientKeys, decodeMessage, encode, encodeMessage, WILLS } from './layout.ts'
import { checkRetainedTopic } from './retained.ts'
import type { Store } from './store.ts'
import { checkTopic } from './topics.ts'

export async function putWill(store: Store, will: Packet & { clientId: string }): Promise<void> {
  // Reject an invalid topic now. Otherwise the error would occur later, in whichever broker
  // publishes the will.
  if (will.retain) checkRetainedTopic(will.topic)
  else checkTopic(will.topic)
  const keys = clientKeys(will.clientId)
  await store.write(keys.will, [
    { put: keys.will, value: encodeMessage(will) },
    { put: keys.willBroker, value: encode(will.brokerId) }
  ])
}

export async function getWill(store: Store, clientId: string): Promise<Packet | undefined> {
  const entry = await store.get(clientKeys(clientId).will)
  return entry && decodeMessage(entry.value)
}

/** With `brokerId`, keeps a will that the client has since registered at another broker. */
export async function deleteWill(
  store: Store,
  clientId: string,
  brokerId: string | undefined
): Promise<Packet | undefined> {
  // Read first, to avoid a write if no will is stored. aedes calls this for every new connection.
  if (brokerId === undefined && (await getWill(store, clientId)) === undefined) return undefined
  const { will, willBroker } = clientKeys(clientId)
  const { results } = await store.kv.txn(
    {
      if: brokerId === undefined ? [] : [{ key: willBroker, value: encode(brokerId) }],
      ops: [{ get: will }, { delete: will }, { delete: willBroker }]
    },
    store.options
  )
  return results[0] && decodeMessage(results[0].value)
}

/** Yields the wills of the clients whose broker is not among `liveBrokers`. */
export async function* abandonedWills(store: Store, liveBrokers: object): AsyncIterable<Packet> {
  for await (const { value } of store.scan(WILLS)) {
    const will = decodeMessage(value)
    if (!Object.hasOwn(liveBrokers, will.brokerId ?? '')) yield will
  }
}
