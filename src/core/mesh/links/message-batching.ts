import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { GroupId, LogId, NodeId } from '../../../base/protocol/ids.ts'
import { encodeFrame, FRAME } from '../../../base/protocol/links/frame.ts'
import {
  CLOSE_REQUEST,
  CONFIRM,
  type ConfirmGroup,
  INDEX_QUERIES,
  INDEX_QUERIES_MAX,
  INDEX_REPLIES,
  type IndexQuery,
  type IndexReply
} from '../../../base/protocol/links/node-messages.ts'
import type { Channel } from '../../../base/transport/transport.ts'
import { encodeGroupMessages, type GroupMessage, headBytesMax } from '../../raft/codec.ts'
import type { Message } from '../../raft/types.ts'
import type { Outbox } from '../../replication/node-replicas.ts'
import type { Relays } from './relays.ts'

interface Batch {
  readonly messages: readonly GroupMessage[]
  readonly bodyBytes: number
}

interface PeerBuffer {
  messages: GroupMessage[]
  bodyBytes: number
  headBytes: number
  /** Appends held back because the link is congested, oldest first. */
  readonly deferred: Batch[]
  deferredBytes: number
  readonly queries: IndexQuery[]
  readonly replies: IndexReply[]
}

/** A frame is sent once it reaches this size. Its last message may take it beyond this size. */
const BODY_FILL_BYTES = 2 * 1024 * 1024
const HEAD_FILL_BYTES = 96 * 1024
/** Up to these limits, appends delay other messages so little that they share a frame. */
const SHARED_BYTES_MAX = 64 * 1024
const SHARED_FILL_MAX = 1 / 256
/** Appends are deferred while the link's queue is fuller than this. */
const APPENDS_FILL_MAX = 1 / 8
/** Further appends to a peer are dropped when this many bytes are already deferred. */
const DEFERRED_BYTES_MAX = 32 * 1024 * 1024

/**
 * Combines the Raft messages of all groups into one frame per peer and event-loop turn, and does
 * the same for index queries and their replies. On a congested link, heartbeats, votes and replies
 * overtake the appends, which stay in order. Messages that cannot be sent are dropped; Raft
 * retransmits them.
 */
export class MessageBatcher implements Outbox {
  readonly #transport: Pick<Relays, 'send' | 'fill'>
  readonly #nonce: number
  readonly #buffers = new Map<NodeId, PeerBuffer>()

  constructor(transport: Pick<Relays, 'send' | 'fill'>, nonce: number) {
    this.#transport = transport
    this.#nonce = nonce
  }

  #bufferOf(node: NodeId): PeerBuffer {
    let buffer = this.#buffers.get(node)
    if (buffer === undefined) {
      const sizes = { bodyBytes: 0, headBytes: 0, deferredBytes: 0 }
      buffer = { messages: [], deferred: [], queries: [], replies: [], ...sizes }
      this.#buffers.set(node, buffer)
    }
    return buffer
  }

  raft(node: NodeId, group: LogId, message: Message): void {
    const buffer = this.#bufferOf(node)
    buffer.messages.push({ group, message })
    buffer.headBytes += headBytesMax(message)
    if (message.type === 'append') {
      for (const entry of message.entries) buffer.bodyBytes += entry.data.length
    }
    const { bodyBytes, headBytes } = buffer
    if (bodyBytes >= BODY_FILL_BYTES || headBytes >= HEAD_FILL_BYTES) this.#send(node, buffer)
  }

  confirm(node: NodeId, round: number, groups: readonly ConfirmGroup[]): void {
    this.#transport.send(node, CONFIRM.encode({ nonce: this.#nonce, round, groups }))
  }

  queryIndex(node: NodeId, query: Omit<IndexQuery, 'nonce'>): void {
    this.#bufferOf(node).queries.push({ ...query, nonce: this.#nonce })
  }

  replyIndex(node: NodeId, reply: IndexReply): void {
    this.#bufferOf(node).replies.push(reply)
  }

  requestClose(node: NodeId, group: GroupId, stamp: Stamp): void {
    this.#transport.send(node, CLOSE_REQUEST.encode({ group, stamp }))
  }

  flush(): void {
    for (const [node, buffer] of this.#buffers) {
      const { queries, replies } = buffer
      while (queries.length > 0)
        this.#transport.send(node, INDEX_QUERIES.encode(queries.splice(0, INDEX_QUERIES_MAX)))
      while (replies.length > 0)
        this.#transport.send(node, INDEX_REPLIES.encode(replies.splice(0, INDEX_QUERIES_MAX)))
      if (buffer.deferred.length > 0) this.#sendDeferred(node, buffer)
      if (buffer.messages.length > 0) this.#send(node, buffer)
    }
  }

  #send(node: NodeId, buffer: PeerBuffer): void {
    const { messages, bodyBytes } = buffer
    buffer.messages = []
    buffer.bodyBytes = 0
    buffer.headBytes = 0
    const isIdle = buffer.deferred.length === 0 && this.#transport.fill(node) <= SHARED_FILL_MAX
    if (isIdle && bodyBytes <= SHARED_BYTES_MAX) {
      this.#sendFrame(node, messages, 'main')
      return
    }
    const urgent = messages.filter(({ message }) => message.type !== 'append')
    if (urgent.length > 0) this.#sendFrame(node, urgent)
    if (buffer.deferredBytes + bodyBytes > DEFERRED_BYTES_MAX) return
    const appends = messages.filter(({ message }) => message.type === 'append')
    if (appends.length === 0) return
    buffer.deferred.push({ messages: appends, bodyBytes })
    buffer.deferredBytes += bodyBytes
    this.#sendDeferred(node, buffer)
  }

  #sendDeferred(node: NodeId, buffer: PeerBuffer): void {
    const { deferred } = buffer
    let sent = 0
    for (const { messages, bodyBytes } of deferred) {
      if (!this.#hasCapacity(node)) break
      this.#sendFrame(node, messages, 'main')
      buffer.deferredBytes -= bodyBytes
      sent++
    }
    deferred.splice(0, sent)
  }

  #hasCapacity(node: NodeId): boolean {
    return this.#transport.fill(node) <= APPENDS_FILL_MAX
  }

  #sendFrame(node: NodeId, messages: readonly GroupMessage[], channel?: Channel): void {
    const { head, bodies } = encodeGroupMessages(messages)
    this.#transport.send(node, encodeFrame([FRAME.raft, head], bodies), channel)
  }
}
