import type { Cancel, Timers } from '../../../base/platform/clock.ts'
import type { Random } from '../../../base/platform/random.ts'
import { Malformed } from '../../../base/protocol/bytes.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { encodeFrame, FRAME } from '../../../base/protocol/links/frame.ts'
import type { Message } from '../../../client/redis/call.ts'
import { Decoder, Encoder, readReply, replyBytes, writeReply } from '../../../client/redis/codec.ts'
import {
  readMessage,
  readSequenceNumber,
  writeMessage,
  writeSequenceNumber
} from '../../../client/redis/messages.ts'
import type { Argv, Reply } from '../../../client/redis/reply.ts'
import type { LinkTimes } from '../../../core/replication/time/link-times.ts'
import { CHANGE_BYTES_MAX } from '../evaluation/write-limits.ts'
import type { MessageOrder, Position } from './message-order.ts'

/** Each node answers with the number of receivers of each message. */
interface Publication {
  readonly type: 'publish'
  readonly messages: readonly Message[]
  readonly position: Position
}

/** Where the messages of a committed call belong. */
export type Commit = Pick<Position, 'sequence' | 'afterSerial'>

export type Announcement =
  | Publication
  /**
   * A `query` goes to the node's Redis server. A `cursor` goes to the node's table of `SCAN`
   * cursors.
   */
  | { readonly type: 'query' | 'cursor'; readonly argv: Argv }
  | { readonly type: 'settings-changed' | 'catalog-changed' }

export interface BroadcastDeps {
  readonly timers: Timers
  readonly random: Random
  readonly links: Pick<LinkTimes, 'slowdown'>
  /** Sends a frame to all linked nodes, and returns those that it was sent to. */
  sendToAll(frame: readonly Uint8Array[]): readonly NodeId[]
  send(node: NodeId, frame: readonly Uint8Array[]): void
}

/** `answer` must be called once, with undefined if this node has nothing to say. */
type Handler = (announcement: Announcement, answer: (reply: Reply | undefined) => void) => void

interface Round {
  readonly awaited: Set<NodeId>
  readonly replies: Reply[]
  readonly done: (replies: readonly Reply[]) => void
  stopTimer?: Cancel
}

interface Postponed {
  readonly publication: Publication
  readonly done: Round['done'] | undefined
  readonly isPart: boolean
}

/** These values are encoded as their index, so never reorder them. */
const TYPES = [
  'answer',
  'retired',
  'query',
  'cursor',
  'settings-changed',
  'catalog-changed',
  'publish'
] as const
/** Grows on long links. */
const ANSWER_TIMEOUT_MS = 1_000
const MESSAGES_PER_TURN = 4_096
const SELF: NodeId = ''

/**
 * Sends announcements to all reachable nodes, in order and at most once, bypassing the Raft log.
 */
export class Broadcast {
  readonly #deps: BroadcastDeps
  readonly #handle: Handler
  readonly #order: MessageOrder
  readonly #rounds = new Map<number, Round>()
  /**
   * Nodes that did not answer a broadcast in time. Later broadcasts do not wait for such a node
   * until it sends something again.
   */
  readonly #silent = new Set<NodeId>()
  /** The messages that wait for a later turn, in their order. */
  readonly #backlog: Postponed[] = []
  #nextId: number
  #serial = 0

  constructor(deps: BroadcastDeps, order: MessageOrder, handle: Handler) {
    this.#order = order
    this.#deps = deps
    this.#handle = handle
    this.#nextId = 1 + deps.random.below(2 ** 32)
  }

  /** See `Position.serial`. */
  get serial(): number {
    return this.#serial
  }

  /** Without `done`, the nodes send no answers. `done` may be called synchronously. */
  announce(announcement: Exclude<Announcement, Publication>, done?: Round['done']): void {
    this.#send(announcement, done)
  }

  /** Like `announce`. Without `commit`, the messages follow all that this node has published. */
  publish(messages: readonly Message[], commit?: Commit, done?: Round['done']): void {
    const position = this.#nextPosition(commit)
    const publication = { type: 'publish', messages, position } as const
    const isSplit = done === undefined && messages.length > MESSAGES_PER_TURN
    if (!isSplit && this.#backlog.length === 0) return this.#send(publication, done)
    if (this.#backlog.length === 0) this.#deps.timers.nextTurn(this.#sendBacklog)
    for (const part of isSplit ? partsOf(publication) : [publication])
      this.#backlog.push({ publication: part, done, isPart: isSplit })
  }

  #nextPosition(commit: Commit | undefined): Position {
    const { sequence = [], afterSerial = this.#serial } = commit ?? {}
    return { sequence, afterSerial, serial: ++this.#serial, hasMore: false }
  }

  /** Sends one part of a split announcement, and the small ones that wait before the next part. */
  readonly #sendBacklog = (): void => {
    const backlog = this.#backlog
    const next = backlog.findIndex(({ isPart }, at) => isPart && at > 0)
    const due = backlog.slice(0, next < 0 ? backlog.length : next)
    for (const { publication, done } of due) this.#send(publication, done)
    backlog.splice(0, due.length)
    if (backlog.length > 0) this.#deps.timers.nextTurn(this.#sendBacklog)
  }

  #send(announcement: Announcement, done: Round['done'] | undefined): void {
    const id = done === undefined ? 0 : this.#nextId++
    const body = writeAnnouncement(new Encoder().number(id), announcement).finish()
    const peers = this.#deps.sendToAll(encodeFrame([FRAME.redis], [body]))
    if (done !== undefined) {
      const awaited = new Set([SELF, ...peers.filter((peer) => !this.#silent.has(peer))])
      this.#rounds.set(id, { awaited, replies: [], done })
    }
    this.#inOrder(SELF, announcement, body.length, () => {
      // While this node has held the messages, the others have probably done so too.
      this.#startTimeout(id)
      this.#handle(announcement, (reply) => this.#onAnswer(SELF, id, reply))
    })
  }

  #inOrder(from: NodeId, announcement: Announcement, bytes: number, deliver: () => void): void {
    if (announcement.type !== 'publish') deliver()
    else this.#order.add({ ...announcement.position, from, bytes, deliver })
  }

  #startTimeout(id: number): void {
    const round = this.#rounds.get(id)
    if (round === undefined) return
    round.stopTimer = this.#deps.timers.after(ANSWER_TIMEOUT_MS * this.#deps.links.slowdown, () => {
      for (const node of round.awaited) {
        this.#silent.add(node)
        this.#onAnswer(node, id, undefined)
      }
    })
  }

  /** Throws Malformed. */
  onFrame(from: NodeId, body: Uint8Array): void {
    this.#silent.delete(from)
    const decoder = new Decoder(body)
    const id = decoder.number()
    const type = decoder.choice(TYPES)
    const answer = (reply: Reply | undefined): void => {
      if (id === 0) return
      const fits = replyBytes(reply ?? null) <= CHANGE_BYTES_MAX
      const encoder = new Encoder().number(id).number(TYPES.indexOf('answer'))
      encoder.optional(fits ? reply : undefined, writeReply)
      this.#deps.send(from, encodeFrame([FRAME.redis], [encoder.finish()]))
    }
    if (type === 'answer') return this.#onAnswer(from, id, decoder.optional(readReply))
    const announcement = readAnnouncement(decoder, type)
    this.#inOrder(from, announcement, body.length, () => this.#handle(announcement, answer))
  }

  #onAnswer(from: NodeId, id: number, reply: Reply | undefined): void {
    const round = this.#rounds.get(id)
    if (!round?.awaited.delete(from)) return
    if (reply !== undefined) round.replies.push(reply)
    if (round.awaited.size > 0) return
    this.#rounds.delete(id)
    round.stopTimer?.()
    round.done(round.replies)
  }
}

function* partsOf({ type, messages, position }: Publication): Iterable<Publication> {
  for (let at = 0; at < messages.length; at += MESSAGES_PER_TURN) {
    const end = at + MESSAGES_PER_TURN
    const hasMore = end < messages.length
    yield { type, messages: messages.slice(at, end), position: { ...position, hasMore } }
  }
}

function writeAnnouncement(encoder: Encoder, announcement: Announcement): Encoder {
  encoder.number(TYPES.indexOf(announcement.type))
  if (announcement.type === 'publish') writePosition(encoder, announcement.position)
  if ('messages' in announcement) encoder.list(announcement.messages, writeMessage)
  return 'argv' in announcement ? encoder.strings(announcement.argv) : encoder
}

function writePosition(encoder: Encoder, position: Position): void {
  encoder.list(position.sequence, writeSequenceNumber)
  encoder.number(position.serial).number(position.afterSerial).boolean(position.hasMore)
}

const readPosition = (decoder: Decoder): Position => ({
  sequence: decoder.list(readSequenceNumber),
  serial: decoder.number(),
  afterSerial: decoder.number(),
  hasMore: decoder.boolean()
})

function readAnnouncement(
  decoder: Decoder,
  type: Exclude<(typeof TYPES)[number], 'answer'>
): Announcement {
  if (type === 'retired') throw new Malformed('a publication has no position')
  if (type === 'publish')
    return { type, position: readPosition(decoder), messages: decoder.list(readMessage) }
  return type === 'query' || type === 'cursor' ? { type, argv: decoder.strings() } : { type }
}

/** Publishes the messages, and reports the number of receivers of each in the whole cluster. */
export function publishAndCount(
  broadcast: Broadcast,
  messages: readonly Message[],
  commit: Commit | undefined,
  done: (receivers: readonly number[]) => void
): void {
  broadcast.publish(messages, commit, (replies) => {
    const byNode = replies.filter((reply) => Array.isArray(reply))
    done(
      messages.map((_, at) => byNode.reduce((sum, counts) => sum + (Number(counts[at]) || 0), 0))
    )
  })
}
