import { invalid } from '../../base/protocol/errors.ts'
import type { Op } from '../../client/api/api.ts'
import type { Packet } from './api.ts'
import { clientKeys, decodeMessage, encode, encodeMessage, WILLS } from './layout.ts'
import { checkRetainedTopic } from './retained.ts'
import type { Store } from './store.ts'
import { checkTopic } from './topics.ts'

export type Will = Packet & { readonly clientId: string; readonly brokerId: string }

/**
 * Throws if the will's topic is invalid. aedes does not check it, so the error would otherwise
 * occur later, in whichever broker publishes the will.
 */
export function checkWill(will: Packet, levelsMax: number | undefined): void {
  const topic = checkTopic(will.topic, '/', levelsMax)
  if (will.retain) checkRetainedTopic(topic)
  if (topic === '' || /[+#]/.test(topic)) {
    throw invalid('the topic of a will must not be empty, or contain + or #')
  }
}

export async function putWill(store: Store, will: Will): Promise<void> {
  await store.write(clientKeys(will.clientId).will, putsOf(will))
}

function putsOf(will: Will): Op<Uint8Array>[] {
  const keys = clientKeys(will.clientId)
  return [
    { put: keys.will, value: encodeMessage(will) },
    { put: keys.willBroker, value: encode(will.brokerId) }
  ]
}

export async function getWill(store: Store, clientId: string): Promise<Packet | undefined> {
  const entry = await store.get(clientKeys(clientId).will)
  return entry && decodeMessage(entry.value)
}

/**
 * Deletes and returns the client's will. With `brokerId`, does so only if that broker stored the
 * will.
 */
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
export async function* abandonedWills(store: Store, liveBrokers: object): AsyncIterable<Will> {
  for await (const { value } of store.scan(WILLS)) {
    const will = decodeMessage<Will>(value)
    if (!Object.hasOwn(liveBrokers, will.brokerId)) yield will
  }
}

/**
 * Assigns the wills from an earlier start of a broker to an id that sends no heartbeats. Otherwise
 * they would never be published, because their broker appears to be alive.
 */
export async function disownWills(store: Store, brokerId: string): Promise<void> {
  const wills: Will[] = []
  for await (const will of abandonedWills(store, {}))
    if (will.brokerId === brokerId) wills.push(will)
  const disown = (will: Will) => {
    const isOwn = { key: clientKeys(will.clientId).willBroker, value: encode(brokerId) }
    return store.write(WILLS, putsOf({ ...will, brokerId: `${brokerId}/stopped` }), {
      checks: [isOwn]
    })
  }
  await Promise.all(wills.map(disown))
}
