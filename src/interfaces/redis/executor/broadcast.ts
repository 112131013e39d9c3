import type { Cancel, Timers } from '../../../base/platform/clock.ts'
import type { Random } from '../../../base/platform/random.ts'
import { encodeFrame, FRAME } from '../../../base/protocol/frame.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { Message } from '../../../client/redis/call.ts'
import { Decoder, Encoder, readReply, replyBytes, writeReply } from '../../../client/redis/codec.ts'
import { readMessage, writeMessage } from '../../../client/redis/messages.ts'
import type { Argv, Reply } from '../../../client/redis/reply.ts'
import type { LinkTimes } from '../../../core/replication/link-times.ts'
import { CHANGE_BYTES_MAX } from '../evaluation/write-limits.ts'

export type Announcement =
  /** Each node answers with the number of receivers of each message. */
  | { readonly type: 'publish'; readonly messages: readonly Message[] }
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
  readonly stopTimer: Cancel
}

interface Publication {
  readonly messages: readonly Message[]
  readonly done: Round['done'] | undefined
  readonly isPart: boolean
}

/** These values are encoded as their index, so never reorder them. */
const TYPES = [
  'answer',
  'publish',
  'query',
  'cursor',
  'settings-changed',
  'catalog-changed'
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
  readonly #rounds = new Map<number, Round>()
  /**
   * Nodes that did not answer a broadcast in time. Later broadcasts do not wait for such a node
   * until it sends something again.
   */
  readonly #silent = new Set<NodeId>()
  /** The messages that wait for a later turn, in their order. */
  readonly #backlog: Publication[] = []
  #nextId: number

  constructor(deps: BroadcastDeps, handle: Handler) {
    this.#deps = deps
    this.#handle = handle
    this.#nextId = 1 + deps.random.below(2 ** 32)
  }

  /** Without `done`, the nodes send no answers. `done` may be called synchronously. */
  announce(announcement: Announcement, done?: Round['done']): void {
    const messages = announcement.type === 'publish' ? announcement.messages : undefined
    const isSplit = done === undefined && (messages?.length ?? 0) > MESSAGES_PER_TURN
    if (messages === undefined || (!isSplit && this.#backlog.length === 0))
      return this.#send(announcement, done)
    if (this.#backlog.length === 0) this.#deps.timers.nextTurn(this.#sendBacklog)
    if (!isSplit) this.#backlog.push({ messages, done, isPart: false })
    for (let at = 0; isSplit && at < messages.length; at += MESSAGES_PER_TURN)
      this.#backlog.push({
        messages: messages.slice(at, at + MESSAGES_PER_TURN),
        done,
        isPart: true
      })
  }

  /** Sends one part of a split announcement, and the small ones that wait before the next part. */
  readonly #sendBacklog = (): void => {
    const backlog = this.#backlog
    const next = backlog.findIndex(({ isPart }, at) => isPart && at > 0)
    const due = backlog.slice(0, next < 0 ? backlog.length : next)
    for (const { messages, done } of due) this.#send({ type: 'publish', messages }, done)
    backlog.splice(0, due.length)
    if (backlog.length > 0) this.#deps.timers.nextTurn(this.#sendBacklog)
  }

  #send(announcement: Announcement, done: Round['done'] | undefined): void {
    const id = done === undefined ? 0 : this.#nextId++
    const encoder = new Encoder().number(id).number(TYPES.indexOf(announcement.type))
    if ('messages' in announcement) encoder.list(announcement.messages, writeMessage)
    if ('argv' in announcement) encoder.strings(announcement.argv)
    const peers = this.#deps.sendToAll(encodeFrame([FRAME.redis], [encoder.finish()]))
    if (done !== undefined) {
      const awaited = new Set([SELF, ...peers.filter((peer) => !this.#silent.has(peer))])
      const timeoutMs = ANSWER_TIMEOUT_MS * this.#deps.links.slowdown
      const stopTimer = this.#deps.timers.after(timeoutMs, () => {
        for (const node of awaited) {
          this.#silent.add(node)
          this.#onAnswer(node, id, undefined)
        }
      })
      this.#rounds.set(id, { awaited, replies: [], done, stopTimer })
    }
    this.#handle(announcement, (reply) => this.#onAnswer(SELF, id, reply))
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
    if (type === 'answer') this.#onAnswer(from, id, decoder.optional(readReply))
    else this.#handle(readAnnouncement(decoder, type), answer)
  }

  #onAnswer(from: NodeId, id: number, reply: Reply | undefined): void {
    const round = this.#rounds.get(id)
    if (!round?.awaited.delete(from)) return
    if (reply !== undefined) round.replies.push(reply)
    if (round.awaited.size > 0) return
    this.#rounds.delete(id)
    round.stopTimer()
    round.done(round.replies)
  }
}

function readAnnouncement(decoder: Decoder, type: Announcement['type']): Announcement {
  if (type === 'publish') return { type, messages: decoder.list(readMessage) }
  return type === 'query' || type === 'cursor' ? { type, argv: decoder.strings() } : { type }
}

/** Publishes the messages, and reports the number of receivers of each in the whole cluster. */
export function publishAndCount(
  broadcast: Broadcast,
  messages: readonly Message[],
  done: (receivers: readonly number[]) => void
): void {
  broadcast.announce({ type: 'publish', messages }, (replies) => {
    const byNode = replies.filter((reply) => Array.isArray(reply))
    done(
      messages.map((_, at) => byNode.reduce((sum, counts) => sum + (Number(counts[at]) || 0), 0))
    )
  })
}
