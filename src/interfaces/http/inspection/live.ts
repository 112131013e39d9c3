import type { Writable } from 'node:stream'
import type { Cancel } from '../../../base/platform/clock.ts'
import type { Failure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { LiveEvents } from '../../../base/protocol/inspection/api.ts'
import { TIMEOUT_MS_DEFAULT } from '../../../base/protocol/limits.ts'
import type { Action } from '../../../core/auth/permissions.ts'
import { Survey } from '../../inspection/cluster/survey.ts'
import type { ClusterDeps } from '../../inspection/ports.ts'
import { roundOf, TOPICS, type Topic, type TopicName } from './topics.ts'
import type { Viewer } from './viewer.ts'

const TICK_MS = 1_000
/**
 * The base polling interval is ceil(nodes / NODES_PER_TICK) ticks. Larger clusters are polled less
 * often, because each poll sends a request to every node.
 */
const NODES_PER_TICK = 4
/** The topics that are ready within this time are sent in one write. */
const BATCH_MS = 100
const STALLED_TICKS_MAX = 30

type Round = ReturnType<typeof roundOf>

/** The latest data of a topic, shared by all streams that would get the same result for it. */
interface Feed {
  event: Buffer | undefined
  version: unknown
  isReading: boolean
  /** The last tick at which a stream followed this feed. */
  usedAt: number
  readonly positions: Map<GroupId, number>
}

interface Subscription {
  readonly name: TopicName
  readonly action: Action
  /** Undefined while the caller may not read the topic. */
  feed?: Feed | undefined
  sent?: Buffer | undefined
  isRefused?: boolean
}

interface Stream {
  readonly viewer: Viewer
  readonly output: Writable
  readonly subscriptions: readonly Subscription[]
  stalledTicks: number
}

const eventOf = (name: keyof LiveEvents, data: unknown): Buffer =>
  Buffer.from(`event: ${name}\ndata: ${JSON.stringify(data)}\n\n`)

const failureEvent = (topic: TopicName, { code, message }: Failure): Buffer =>
  eventOf('failure', { topic, code, message })

/**
 * The streams of `GET /v1/live`. Each topic is read and encoded once for all streams, and nothing
 * runs while there is no stream. A slow client misses updates, so nothing queues up for it.
 */
export class LiveStreams {
  readonly #deps: ClusterDeps
  readonly #failureOf: (error: unknown) => Failure
  readonly #streams = new Set<Stream>()
  readonly #feeds = new Map<string, Feed>()
  #ticks = 0
  #isBatching = false
  #stopTimer: Cancel = () => {}

  constructor(deps: ClusterDeps, failureOf: (error: unknown) => Failure) {
    this.#deps = deps
    this.#failureOf = failureOf
  }

  get size(): number {
    return this.#streams.size
  }

  add(viewer: Viewer, names: readonly TopicName[], output: Writable): void {
    const subscriptions = names.map((name) => ({ name, action: TOPICS[name].action(viewer) }))
    const stream = { viewer, output, subscriptions, stalledTicks: 0 }
    if (this.#streams.add(stream).size === 1) this.#schedule()
    output.on('close', () => this.#remove(stream))
    output.on('drain', () => flush(stream))
    output.write(this.#heartbeat())
    this.#update(stream, this.#newRound())
    flush(stream)
  }

  end(): void {
    for (const stream of this.#streams) this.#remove(stream)
  }

  #remove(stream: Stream): void {
    if (!this.#streams.delete(stream)) return
    stream.output.end()
    if (this.#streams.size > 0) return
    this.#stopTimer()
    this.#feeds.clear()
  }

  #schedule(): void {
    this.#stopTimer = this.#deps.timers.after(TICK_MS, () => void this.#tick())
  }

  async #tick(): Promise<void> {
    this.#schedule()
    this.#ticks++
    this.#isBatching = true
    const round = this.#newRound()
    const readings = [...this.#streams].flatMap((stream) => this.#update(stream, round))
    for (const [id, { usedAt }] of this.#feeds) if (usedAt < this.#ticks) this.#feeds.delete(id)
    const late = Promise.withResolvers<void>()
    const stopWaiting = this.#deps.timers.after(BATCH_MS, late.resolve)
    await Promise.race([Promise.all(readings), late.promise])
    stopWaiting()
    this.#isBatching = false
    const heartbeat = this.#heartbeat()
    for (const stream of this.#streams) {
      stream.stalledTicks = stream.output.writableNeedDrain ? stream.stalledTicks + 1 : 0
      if (stream.stalledTicks > STALLED_TICKS_MAX) stream.output.destroy()
      else flush(stream, [heartbeat])
    }
  }

  /** Checks the caller's permissions again, and starts to refresh the topics that are due. */
  #update(stream: Stream, round: Round): readonly Promise<void>[] {
    const { viewer } = stream
    const readings: Promise<void>[] = []
    for (const subscription of stream.subscriptions) {
      if (!authorize(stream, subscription)) continue
      const { name } = subscription
      const id = `${name} ${JSON.stringify(TOPICS[name].variant?.(viewer))}`
      const feed = this.#feeds.getOrInsertComputed(id, newFeed)
      const isDue =
        feed.event === undefined || (feed.usedAt < this.#ticks && this.#isDue(name, viewer))
      feed.usedAt = this.#ticks
      subscription.feed = feed
      if (isDue && !feed.isReading) readings.push(this.#read(name, feed, viewer, round))
    }
    if (viewer.backend.caller?.check([]) !== undefined) this.#remove(stream)
    return readings
  }

  #isDue(name: TopicName, { backend }: Viewer): boolean {
    const nodes = backend.map()?.nodes.filter(({ state }) => state !== 'removed').length ?? 1
    const ticks = TOPICS[name].rounds * Math.ceil(nodes / NODES_PER_TICK)
    return this.#ticks % Math.max(1, ticks) === 0
  }

  async #read(name: TopicName, feed: Feed, viewer: Viewer, round: Round): Promise<void> {
    const topic: Topic = TOPICS[name]
    const context = { ...round, viewer, positions: feed.positions }
    feed.isReading = true
    try {
      const version = await topic.version?.(context)
      if (version === undefined || version !== feed.version)
        feed.event = eventOf(name, await topic.read(context))
      feed.version = version
    } catch (error) {
      feed.event = failureEvent(name, this.#failureOf(error))
      feed.version = undefined
    }
    feed.isReading = false
    if (!this.#isBatching) for (const stream of this.#streams) flush(stream)
  }

  #newRound(): Round {
    return roundOf(new Survey(this.#deps, TIMEOUT_MS_DEFAULT))
  }

  #heartbeat(): Buffer {
    return eventOf('heartbeat', { time: this.#deps.date() })
  }
}

function newFeed(): Feed {
  return { event: undefined, version: undefined, isReading: false, usedAt: 0, positions: new Map() }
}

/**
 * Returns whether the caller may read the topic. Repeated checks are audited only if the result
 * changes.
 */
function authorize({ viewer, output }: Stream, subscription: Subscription): boolean {
  const { caller } = viewer.backend
  const { name, action, isRefused } = subscription
  const code = caller?.check(action.needs)?.code
  if (isRefused === false && code === undefined) return true
  if (isRefused === true && code === 'forbidden') return false
  const refusal = caller?.authorize(action, viewer.trace)
  Object.assign(subscription, {
    isRefused: refusal !== undefined,
    feed: undefined,
    sent: undefined
  })
  if (refusal === undefined) caller?.record(action, 'ok', viewer.trace)
  else output.write(failureEvent(name, refusal))
  return refusal === undefined
}

function flush({ output, subscriptions }: Stream, events: Buffer[] = []): void {
  if (output.writableNeedDrain || output.writableEnded) return
  for (const subscription of subscriptions) {
    const event = subscription.feed?.event
    if (event === undefined || event === subscription.sent) continue
    subscription.sent = event
    events.push(event)
  }
  if (events.length > 0) output.write(Buffer.concat(events))
}
