import type { ByteString, Reply } from '../../../client/redis/reply.ts'
import { matchesGlob } from '../engine/glob.ts'
import type { SharedText } from './connection-output.ts'
import { encodeReply } from './reply-encoder.ts'

/** The prefix that each kind of subscription gives to the names of its commands and messages. */
export const SUBSCRIPTION_PREFIXES = { channel: '', pattern: 'p', shard: 's' } as const
export type SubscriptionKind = keyof typeof SUBSCRIPTION_PREFIXES

export interface Subscriber {
  publish(message: PublishedMessage): void
}

/** A message for several subscribers. It is encoded once for each version of the protocol. */
export class PublishedMessage {
  readonly #items: readonly Reply[]
  readonly #encoded: SharedText[] = []

  constructor(items: readonly Reply[]) {
    this.#items = items
  }

  encode(isResp3: boolean): SharedText {
    const at = Number(isResp3)
    this.#encoded[at] ??= { text: encodeReply({ kind: 'push', items: this.#items }, isResp3) }
    return this.#encoded[at]
  }
}

/** The subscribers that are connected to one node. */
export class Subscriptions {
  readonly #byKind: Record<SubscriptionKind, Map<ByteString, Set<Subscriber>>> = {
    channel: new Map(),
    pattern: new Map(),
    shard: new Map()
  }

  of(kind: SubscriptionKind): ReadonlyMap<ByteString, ReadonlySet<Subscriber>> {
    return this.#byKind[kind]
  }

  /** Returns a function that ends the subscription. */
  add(kind: SubscriptionKind, name: ByteString, subscriber: Subscriber): () => void {
    const byName = this.#byKind[kind]
    const subscribers = byName.get(name) ?? new Set()
    byName.set(name, subscribers.add(subscriber))
    return () => {
      if (subscribers.delete(subscriber) && subscribers.size === 0) byName.delete(name)
    }
  }

  /** Returns the number of receivers. */
  deliver(
    channel: ByteString,
    message: ByteString,
    isSharded: boolean,
    allowsPattern?: (pattern: ByteString) => boolean
  ): number {
    if (isSharded) return send(this.#byKind.shard.get(channel), ['smessage', channel, message])
    let count = send(this.#byKind.channel.get(channel), ['message', channel, message])
    for (const [pattern, subscribers] of this.#byKind.pattern) {
      if (matchesGlob(pattern, channel) && allowsPattern?.(pattern) !== false)
        count += send(subscribers, ['pmessage', pattern, channel, message])
    }
    return count
  }
}

function send(subscribers: ReadonlySet<Subscriber> | undefined, items: readonly Reply[]): number {
  if (subscribers === undefined) return 0
  const message = new PublishedMessage(items)
  for (const subscriber of subscribers) subscriber.publish(message)
  return subscribers.size
}
