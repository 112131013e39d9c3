import type { Input } from '../../../client/redis/call.ts'
import type { Argv, ByteString, Reply } from '../../../client/redis/reply.ts'
import { fail, SYNTAX_ERROR } from '../engine/arguments.ts'
import { literalPrefix, matchesGlob } from '../engine/glob.ts'

export type SubscriptionKind = 'channel' | 'pattern' | 'shard'

/** The subscribers of one node to one name. */
export type SubscriptionRow = readonly [kind: SubscriptionKind, name: ByteString, count: number]

/** The value of the input `subscriptions`. Without `channels`, the rows are complete. */
export type SubscriptionsInput = readonly [
  attempts: number,
  channels: readonly ByteString[] | null,
  rows: readonly SubscriptionRow[]
]

interface SubscriptionContext {
  /** Undefined if the input has not been supplied. */
  supplied(input: Input): Reply | undefined
  require(input: Input): never
  mayReadChannel(channel: ByteString): boolean
  authorizeChannel(permission: 'read', channel: ByteString): void
  charge(units: number): void
}

/** A call that names new channels in each of this many attempts gets all subscriptions. */
const NAMING_ATTEMPTS_MAX = 3
const ROW_UNITS = 128
const ALL: Input = { type: 'subscriptions', channels: undefined }

/**
 * Tells a script who listens. Subscriptions are not stored, so the connection's node must supply
 * them, and the call starts again. From its second attempt on, a call guesses that further channels
 * have no subscribers, and asks about all of them at its end.
 */
export class CallSubscriptions {
  readonly #context: SubscriptionContext
  readonly #attempts: number
  /** Undefined if all subscriptions are known. */
  readonly #channels: Set<ByteString> | undefined
  readonly #counts: Record<SubscriptionKind, Map<ByteString, number>> = {
    channel: new Map(),
    pattern: new Map(),
    shard: new Map()
  }
  #hasGuessed = false

  constructor(context: SubscriptionContext) {
    const supplied = context.supplied(ALL) as SubscriptionsInput | undefined
    const [attempts, channels, rows] = supplied ?? [0, [], []]
    this.#context = context
    this.#attempts = attempts
    this.#channels = channels === null ? undefined : new Set(channels)
    context.charge(rows.length * ROW_UNITS)
    for (const [kind, name, count] of rows)
      this.#counts[kind].set(name, count + this.#count(kind, name))
  }

  receivers(channel: ByteString, isSharded: boolean): number {
    this.#use([channel])
    if (isSharded) return this.#count('shard', channel)
    let receivers = this.#count('channel', channel)
    this.#context.charge(this.#counts.pattern.size * ROW_UNITS)
    for (const [pattern, count] of this.#counts.pattern)
      if (matchesGlob(pattern, channel)) receivers += count
    return receivers
  }

  counts(kind: SubscriptionKind, channels: Argv): Reply {
    for (const channel of channels) this.#context.authorizeChannel('read', channel)
    this.#use(channels)
    return channels.flatMap((channel) => [channel, this.#count(kind, channel)])
  }

  names(kind: SubscriptionKind, [pattern = '*', ...rest]: Argv): readonly ByteString[] {
    if (rest.length > 0) fail(SYNTAX_ERROR)
    if (this.#channels !== undefined) this.#context.require(ALL)
    this.#context.charge(this.#counts[kind].size * ROW_UNITS)
    return [...this.#counts[kind].keys()].filter(
      (name) =>
        matchesGlob(pattern, name) &&
        this.#context.mayReadChannel(kind === 'pattern' ? literalPrefix(name) : name)
    )
  }

  /** Call at the end of the call. */
  verifyGuesses(): void {
    if (this.#hasGuessed) this.#ask()
  }

  #count(kind: SubscriptionKind, name: ByteString): number {
    return this.#counts[kind].get(name) ?? 0
  }

  #use(channels: Argv): void {
    const known = this.#channels
    if (known === undefined || channels.every((channel) => known.has(channel))) return
    for (const channel of channels) known.add(channel)
    if (this.#attempts === 0 || this.#attempts >= NAMING_ATTEMPTS_MAX) this.#ask()
    this.#hasGuessed = true
  }

  #ask(): never {
    const channels = this.#attempts < NAMING_ATTEMPTS_MAX ? this.#channels : undefined
    return this.#context.require({ type: 'subscriptions', channels: channels && [...channels] })
  }
}
