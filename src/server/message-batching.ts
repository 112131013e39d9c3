import { encodeFrame, FRAME } from '../protocol/frame.ts'
import type { GroupId, NodeId } from '../protocol/ids.ts'
import { type ConfirmGroup, encodeConfirm } from '../protocol/node-messages.ts'
import { encodeGroupMessages, type GroupMessage, headBytesMax } from '../raft/codec.ts'
import type { Message } from '../raft/types.ts'
import type { Outbox } from '../replication/replica-host.ts'
import type { Transport } from '../transport/transport.ts'

/** Messages that fit a frame. */
interface Batch {
  readonly messages: readonly GroupMessage[]
  readonly bodyBytes: number
}

interface PeerBuffer {
  messages: GroupMessage[]
  bodyBytes: number
  headBytes: number
  /** Appends for which the link has no room yet, in their order. */
  readonly deferred: Batch[]
  deferredBytes: number
}

/**
 * A frame leaves when it holds so much; its limits (protocol/limits.ts) leave room for one more
 * message.
 */
const BODY_FILL_BYTES = 2 * 1024 * 1024
const HEAD_FILL_BYTES = 96 * 1024
/** Appends wait while more of the queue of a link is taken: the rest is for what cannot wait. */
const APPENDS_FILL_MAX = 1 / 8
/** What all groups send ahead of acknowledgements to a follower on a good link, and to spare. */
const DEFERRED_BYTES_MAX = 32 * 1024 * 1024

/**
 * Gathers what replicas say in one turn into one frame per peer, heartbeats of all groups included.
 * On a link that is behind, appends wait here, so that heartbeats and votes neither find its queue
 * full nor come late. What a full or absent link does not take is dropped: Raft asks again.
 */
export class MessageBatcher implements Outbox {
  readonly #transport: Transport
  readonly #nonce: number
  readonly #buffers = new Map<NodeId, PeerBuffer>()

  constructor(transport: Transport, nonce: number) {
    this.#transport = transport
    this.#nonce = nonce
  }

  raft(node: NodeId, group: GroupId, message: Message): void {
    let buffer = this.#buffers.get(node)
    if (buffer === undefined) {
      buffer = { messages: [], bodyBytes: 0, headBytes: 0, deferred: [], deferredBytes: 0 }
      this.#buffers.set(node, buffer)
    }
    buffer.messages.push({ group, message })
    buffer.headBytes += headBytesMax(message)
    if (message.type === 'append') {
      for (const entry of message.entries) buffer.bodyBytes += entry.data.length
    }
    const { bodyBytes, headBytes } = buffer
    if (bodyBytes >= BODY_FILL_BYTES || headBytes >= HEAD_FILL_BYTES) this.#send(node, buffer)
  }

  confirm(node: NodeId, round: number, groups: readonly ConfirmGroup[]): void {
    this.#transport.send(node, encodeConfirm({ nonce: this.#nonce, round, groups }))
  }

  flush(): void {
    for (const [node, buffer] of this.#buffers) {
      if (buffer.deferred.length > 0) this.#sendDeferred(node, buffer)
      if (buffer.messages.length > 0) this.#send(node, buffer)
    }
  }

  #send(node: NodeId, buffer: PeerBuffer): void {
    const { messages, bodyBytes } = buffer
    buffer.messages = []
    buffer.bodyBytes = 0
    buffer.headBytes = 0
    if (buffer.deferred.length === 0 && this.#hasCapacity(node)) {
      this.#sendFrame(node, messages)
      return
    }
    const urgent = messages.filter(({ message }) => message.type !== 'append')
    if (urgent.length > 0) this.#sendFrame(node, urgent)
    if (buffer.deferredBytes + bodyBytes > DEFERRED_BYTES_MAX) return
    const appends = messages.filter(({ message }) => message.type === 'append')
    if (appends.length === 0) return
    buffer.deferred.push({ messages: appends, bodyBytes })
    buffer.deferredBytes += bodyBytes
  }

  /** Sends what waits, as far as there is room. */
  #sendDeferred(node: NodeId, buffer: PeerBuffer): void {
    const { deferred } = buffer
    let sent = 0
    for (const { messages, bodyBytes } of deferred) {
      if (!this.#hasCapacity(node)) break
      this.#sendFrame(node, messages)
      buffer.deferredBytes -= bodyBytes
      sent++
    }
    deferred.splice(0, sent)
  }

  #hasCapacity(node: NodeId): boolean {
    return this.#transport.fill(node) <= APPENDS_FILL_MAX
  }

  #sendFrame(node: NodeId, messages: readonly GroupMessage[]): void {
    const { head, bodies } = encodeGroupMessages(messages)
    this.#transport.send(node, encodeFrame([FRAME.raft, head], bodies))
  }
}
