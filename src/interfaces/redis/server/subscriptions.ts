import type { RedisKey } from '../../../client/redis/key-layout.ts'
import type { ByteString, Reply } from '../../../client/redis/reply.ts'
import { matchesGlob } from '../engine/glob.ts'
import type { SubscriptionKind, SubscriptionRow } from '../evaluation/call-subscriptions.ts'
import { keyOfEvent } from '../evaluation/keyspace-events.ts'
import type { SharedText } from './connection-output.ts'
import { encodeReply } from './reply-encoder.ts'

/** The prefix that each kind of subscription gives to the names of its commands and messages. */
export const SUBSCRIPTION_PREFIXES = { channel: '', pattern: 'p', shard: 's' } as const

export interface Subscriber {
  mayRead(key: RedisKey): boolean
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
    const subscribers = byName.getOrInsert(name, new Set()).add(subscriber)
    return () => {
      if (subscribers.delete(subscriber) && subscribers.size === 0) byName.delete(name)
    }
  }

  /** The subscriptions that receive messages of these channels, or all if there are none. */
  rows(channels: readonly ByteString[]): SubscriptionRow[] {
    return (Object.keys(this.#byKind) as SubscriptionKind[]).flatMap((kind) => {
      const byName = this.#byKind[kind]
      const isWanted = (pattern: ByteString): boolean =>
        channels.length === 0 || channels.some((channel) => matchesGlob(pattern, channel))
      const names =
        kind === 'pattern' || channels.length === 0
          ? [...byName.keys()].filter(isWanted)
          : channels.filter((channel) => byName.has(channel))
      return names.map((name) => [kind, name, byName.get(name)?.size ?? 0] as const)
    })
  }

  /** Returns the number of receivers. */
  deliver(
    channel: ByteString,
    message: ByteString,
    isSharded: boolean,
    allowsPattern?: (pattern: ByteString) => boolean
  ): number {
    if (isSharded) return send(this.#byKind.shard.get(channel), ['smessage', channel, message])
    const named = keyOfEvent(channel, message)
    let count = send(this.#byKind.channel.get(channel), ['message', channel, message], named)
    for (const [pattern, subscribers] of this.#byKind.pattern) {
      if (matchesGlob(pattern, channel) && allowsPattern?.(pattern) !== false)
        count += send(subscribers, ['pmessage', pattern, channel, message], named)
    }
    return count
  }
}

/** A keyspace event reaches only those who may read the key that it names. */
function send(
  subscribers: ReadonlySet<Subscriber> | undefined,
  items: readonly Reply[],
  named?: RedisKey
): number {
  if (subscribers === undefined) return 0
  const message = new PublishedMessage(items)
  let count = 0
  for (const subscriber of subscribers) {
    if (named !== undefined && !subscriber.mayRead(named)) continue
    subscriber.publish(message)
    count++
  }
  return count
}
