import { toUint8Array } from '../../base/protocol/bytes.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import { VALUE_BYTES_MAX } from '../../base/protocol/limits.ts'
import { msgpack } from '../../client/codecs/msgpack.ts'
import type { LayerLayout } from '../../client/keys/claim-prefix.ts'
import type { Packet } from './api.ts'

// The keys that `keymesh/aedes` stores below its prefix:
//
//   m/{mqtt.messages}/EMITTER/N            a batch of messages, which expires after `retention`
//   s/{mqtt.subscriptions}/{CLIENT}FILTER  a subscription
//   c/{CLIENT}out/…                        the queue, the sent packets, the current connection
//   c/{CLIENT}in/ID                        the receipt of a QoS 2 packet that is not released
//   w/{CLIENT}, c/{CLIENT}will             a will, and its broker
//   r/TOPIC                                a retained message
//   b/BROKER                               how often a broker with a fixed `id` has started

export const STARTS = 'b/'
export const MESSAGES = 'm/{mqtt.messages}'
export const RETAINED = 'r/'
export const SUBSCRIPTIONS = 's/{mqtt.subscriptions}'
export const WILLS = 'w/'

export const LAYOUT: LayerLayout = {
  name: 'aedes',
  format: 1,
  sections: [STARTS, 'c/', MESSAGES, RETAINED, SUBSCRIPTIONS, WILLS]
}

/** With these three limits, every key fits in KEY_BYTES_MAX. */
export const PREFIX_BYTES_MAX = 256
export const ID_BYTES_MAX = 512
export const TOPIC_BYTES_MAX = 2_048
/** A payload of this size fits in one value together with the longest topic that MQTT allows. */
const PAYLOAD_BYTES_MAX = 960_000
/** Leaves space for the header of a batch. */
const MESSAGE_BYTES_MAX = VALUE_BYTES_MAX - 16

const codec = msgpack()

export const encode = (value: unknown): Uint8Array => codec.encode(value)
export const decode = <T>(bytes: Uint8Array): T => codec.decode(bytes) as T

export function encodeMessage(message: object): Uint8Array {
  const { payload } = message as Packet
  if (typeof payload === 'string' || ArrayBuffer.isView(payload)) {
    checkSize('payload', payload, PAYLOAD_BYTES_MAX)
  }
  return checkSize('message', encode({ ...message }), MESSAGE_BYTES_MAX)
}

export function decodeMessage<T = Packet>(bytes: Uint8Array): T {
  const message = decode<{ payload?: unknown }>(bytes)
  const payload = toUint8Array(message.payload)
  if (payload) message.payload = Buffer.from(payload.buffer, payload.byteOffset, payload.length)
  return message as T
}

/** Returns `value`, or throws too_large. */
export function checkSize<T extends string | Uint8Array>(name: string, value: T, max: number): T {
  const size = Buffer.byteLength(value)
  if (size <= max) return value
  throw errorOf(failure('too_large', `the ${name} has ${size} bytes; the maximum is ${max}`))
}

/** Encloses a client id in braces, so that no result is a prefix of another. */
export function clientTag(id: string): string {
  return `{${checkSize('client id', id, ID_BYTES_MAX).replace(/[%}]/g, encodeURIComponent)}}`
}

/** The keys of one client, which share a partition. */
export function clientKeys(id: string) {
  const tag = clientTag(id)
  return {
    incoming: `c/${tag}in/`,
    outgoing: `c/${tag}out/`,
    owner: `c/${tag}out/owner`,
    queued: `c/${tag}out/queued/`,
    sent: `c/${tag}out/sent/`,
    willBroker: `c/${tag}will`,
    will: WILLS + tag
  } as const
}

/** Identifies a published packet. The names of one broker's packets sort in publication order. */
export function packetName({ brokerId, brokerCounter = 0 }: Packet): string {
  return `${brokerId}/${String(brokerCounter).padStart(16, '0')}`
}

export const brokerOfName = (name: string): string => name.slice(0, name.lastIndexOf('/'))

/**
 * Returns a put of an empty value. The revision of that put marks a position among the changes
 * under `prefix`.
 */
export const bookmarkOf = (prefix: string) => ({ put: `${prefix}~`, value: new Uint8Array(0) })
