import type { Cancel } from '../../../base/platform/clock.ts'
import { freeBufferOf } from '../../../base/platform/large-buffers.ts'
import {
  GUARANTEED_BYTES,
  type OutputAccount,
  type OutputBudget,
  type Reservation
} from '../../../base/platform/output-budget.ts'
import { totalBytes } from '../../../base/protocol/bytes.ts'
import type { Reply, Request } from '../../../base/protocol/links/request.ts'
import {
  type Channel,
  DRAINED_BYTES,
  type Link,
  type PeerId,
  QUEUE_FULL,
  quickerChannel,
  type Transport
} from '../../../base/transport/transport.ts'
import { type ReplyContent, rejected, unknown } from '../../replication/replies.ts'
import { isSocketPeer } from '../access/socket-clients.ts'
import { OVERLOAD_RETRY } from './admission-control.ts'

const MIB = 1024 * 1024
/** A reply with a body up to this size, such as an error or a lock renewal, never waits. */
const IMMEDIATE_BYTES_MAX = 512
/** Replies up to GUARANTEED_BYTES overtake larger ones while the main channel has less queued. */
const OVERTAKING_BYTES_MAX = { node: MIB / 2, client: 2 * MIB } as const
/** Enough replies to keep a fast link busy while the next ones are read. */
const LINK_BYTES_MAX = 8 * MIB
/** Frames that cannot be produced again may exceed the budget. At this size, their link ends. */
const BACKLOG_BYTES_MAX = 64 * MIB
/** The limits on the requests that wait for the budget, per link and per node. */
const POSTPONED_BYTES_MAX = { link: 8 * MIB, node: 32 * MIB } as const
/** The approximate memory of a waiting request without its body. */
const REQUEST_BYTES = 768

const TOO_MANY_POSTPONED = rejected(
  'overloaded',
  'too many large replies are waiting to be sent; read them faster, or send fewer requests',
  OVERLOAD_RETRY
)
const LATE = 'the timeout passed while earlier replies were being sent'

export type Answer = ReplyContent | Omit<Reply, 'id'>

/** A request from a link, until its reply has been passed to the transport. */
export interface Exchange {
  readonly peer: PeerId
  readonly request: Request
  /** Monotonic. */
  readonly deadline: number
  /** Runs the request again, with the remaining timeout. The answer must go to `reply`. */
  repeat(timeoutMs: number): void
}

interface LinkOutputDeps {
  readonly budget: OutputBudget
  readonly transport: Pick<Transport, 'send' | 'queuedBytes' | 'close'>
  now(): number
  /** Called once per exchange, with its final answer. */
  encode(exchange: Exchange, answer: Answer): readonly Uint8Array[]
}

interface QueuedFrame {
  readonly parts: readonly Uint8Array[]
  readonly reservation: Reservation
}

interface QueuedReply {
  readonly exchange: Exchange
  readonly answer: Answer
  readonly reservation: Reservation
}

/** A read whose reply did not fit. It waits for a reservation, and then runs again. */
interface PostponedRead {
  readonly exchange: Exchange
  readonly stopWaiting: Cancel
  reservation: Reservation | undefined
}

interface LinkState {
  readonly peer: PeerId
  readonly role: Link['role']
  /** Between nodes, large frames take the bulk channel, so that Raft messages overtake them. */
  readonly channel: Channel
  readonly account: OutputAccount
  /** Replies up to GUARANTEED_BYTES. They are sent before those in `large`. */
  readonly small: QueuedReply[]
  readonly large: (QueuedReply | QueuedFrame)[]
  /** By request id. */
  readonly postponed: Map<number, PostponedRead>
  postponedBytes: number
  /** The bytes passed to the transport for `channel`. */
  writtenBytes: number
}

/**
 * Flow control for the replies on libp2p links. It needs nothing from the peer but that it reads.
 *
 * The transport gets a large reply only when it has sent the previous one, so that urgent frames
 * never queue behind many. Until then the reply waits here, and counts against the output budget.
 * The size of a reply is unknown until the read has run. So if it does not fit, it is discarded,
 * and the read is repeated once that size has been reserved.
 */
export class LinkOutput {
  readonly #deps: LinkOutputDeps
  readonly #links = new Map<PeerId, LinkState>()
  #postponedBytes = 0

  constructor(deps: LinkOutputDeps) {
    this.#deps = deps
  }

  onLinkUp({ peer, role }: Link): void {
    const { budget, transport } = this.#deps
    const channel = role === 'node' ? 'bulk' : 'main'
    const account = budget.open({
      kind: isSocketPeer(peer) ? 'http' : 'libp2p',
      bytesMax: LINK_BYTES_MAX,
      progress: () => {
        const queuedBytes = transport.queuedBytes(peer, channel)
        return queuedBytes === 0 ? undefined : link.writtenBytes - queuedBytes
      },
      close: () => transport.close(peer, 'the peer does not read its replies')
    })
    const empty = { small: [], large: [], postponedBytes: 0, writtenBytes: 0 }
    const link: LinkState = { peer, role, channel, account, postponed: new Map(), ...empty }
    this.#links.set(peer, link)
  }

  onLinkDown(peer: PeerId): void {
    const link = this.#links.get(peer)
    if (link === undefined) return
    this.#links.delete(peer)
    for (const id of link.postponed.keys()) this.#endPostponed(link, id)
    for (const { reservation } of [...link.small, ...link.large]) reservation.release()
    this.#deps.budget.setBuffered(link.account, 0)
  }

  /** Sends the reply now or later, unless the link ends first. */
  reply(exchange: Exchange, answer: Answer): void {
    const link = this.#links.get(exchange.peer)
    const bytes = answer.body.length
    const wasPostponed = link !== undefined && this.#endPostponed(link, exchange.request.id)
    if (link === undefined || bytes <= IMMEDIATE_BYTES_MAX || this.#mayOvertake(link, bytes)) {
      const isUrgent = link?.role === 'node' && bytes <= IMMEDIATE_BYTES_MAX
      const channel = isUrgent ? quickerChannel(this.#deps.transport, link.peer) : 'main'
      const parts = this.#deps.encode(exchange, answer)
      if (link?.channel === channel) this.#write(link, parts)
      else this.#deps.transport.send(exchange.peer, parts, channel)
      return
    }
    const { budget } = this.#deps
    const isKept = wasPostponed || !isRepeatable(exchange.request)
    if (isKept || budget.allows(link.account, bytes)) {
      const queue = bytes <= GUARANTEED_BYTES ? link.small : link.large
      queue.push({ exchange, answer, reservation: budget.reserve(link.account, bytes) })
      this.#flush(link)
    } else this.#postpone(link, exchange, bytes)
  }

  /** Sends a frame to a node, in order with other such frames. Returns false without a link. */
  sendBulk(peer: PeerId, parts: readonly Uint8Array[]): boolean {
    const link = this.#links.get(peer)
    if (link?.role !== 'node') return false
    const reservation = this.#deps.budget.reserve(link.account, totalBytes(parts))
    link.large.push({ parts, reservation })
    this.#flush(link)
    return true
  }

  cancel(peer: PeerId, id: number): void {
    const link = this.#links.get(peer)
    if (link === undefined) return
    this.#endPostponed(link, id)
    for (const queue of [link.small, link.large]) {
      const at = queue.findIndex((it) => 'exchange' in it && it.exchange.request.id === id)
      if (at >= 0) queue.splice(at, 1)[0]?.reservation.release()
    }
  }

  onDrained(peer: PeerId): void {
    const link = this.#links.get(peer)
    if (link !== undefined) this.#flush(link)
  }

  /** Call it about ten times a second. */
  tick(now: number): void {
    for (const link of this.#links.values()) {
      for (const { exchange, reservation } of link.postponed.values()) {
        // A read that is running again gets its answer from the request handler.
        if (reservation === undefined && now >= exchange.deadline)
          this.reply(exchange, lateAnswer(exchange))
      }
      this.#flush(link)
    }
  }

  #mayOvertake({ peer, role, account }: LinkState, bytes: number): boolean {
    const { budget, transport } = this.#deps
    if (bytes > GUARANTEED_BYTES) return false
    const queuedBytes = transport.queuedBytes(peer, 'main')
    return queuedBytes < OVERTAKING_BYTES_MAX[role] && budget.allows(account, bytes)
  }

  #postpone(link: LinkState, exchange: Exchange, bytes: number): void {
    const { budget } = this.#deps
    const cost = costOf(exchange)
    if (
      link.postponedBytes + cost > POSTPONED_BYTES_MAX.link ||
      this.#postponedBytes + cost > POSTPONED_BYTES_MAX.node
    ) {
      this.reply(exchange, TOO_MANY_POSTPONED)
      return
    }
    const stopWaiting = budget.wait(link.account, bytes, (reservation) => {
      read.reservation = reservation
      const remainingMs = Math.ceil(exchange.deadline - this.#deps.now())
      if (remainingMs > 0) exchange.repeat(remainingMs)
      else this.reply(exchange, lateAnswer(exchange))
    })
    const read: PostponedRead = { exchange, stopWaiting, reservation: undefined }
    link.postponed.set(exchange.request.id, read)
    link.postponedBytes += cost
    this.#postponedBytes += cost
  }

  /** Returns whether the request had been postponed. */
  #endPostponed(link: LinkState, id: number): boolean {
    const read = link.postponed.get(id)
    if (read === undefined) return false
    link.postponed.delete(id)
    link.postponedBytes -= costOf(read.exchange)
    this.#postponedBytes -= costOf(read.exchange)
    read.stopWaiting()
    read.reservation?.release()
    return true
  }

  #flush(link: LinkState): void {
    const { budget, transport } = this.#deps
    const { peer, channel, account } = link
    while (transport.queuedBytes(peer, channel) < DRAINED_BYTES) {
      const next = link.small.shift() ?? link.large.shift()
      if (next === undefined) break
      next.reservation.release()
      if ('parts' in next) this.#write(link, next.parts)
      else this.#write(link, this.#encode(next), freeingOf(next))
    }
    budget.setBuffered(account, transport.queuedBytes(peer, channel))
    if (account.heldBytes > BACKLOG_BYTES_MAX) transport.close(peer, QUEUE_FULL)
  }

  /** A reply that its caller no longer awaits is replaced by a short one. */
  #encode({ exchange, answer }: QueuedReply): readonly Uint8Array[] {
    const isLate = this.#deps.now() >= exchange.deadline
    return this.#deps.encode(exchange, isLate ? lateAnswer(exchange) : answer)
  }

  #write(link: LinkState, parts: readonly Uint8Array[], onCopied?: () => void): void {
    const bytes = totalBytes(parts)
    // The result is false only if the link has ended, which tells the peer to retry.
    if (this.#deps.transport.send(link.peer, parts, link.channel, onCopied))
      link.writtenBytes += bytes
  }
}

/** These answers have been encoded for this reply, or have arrived in a frame of their own. */
function freeingOf({ exchange, answer: { body } }: QueuedReply): (() => void) | undefined {
  const { kind } = exchange.request
  return kind === 'get' || kind === 'merged-scan' ? () => freeBufferOf(body) : undefined
}

/** Writes are not repeatable, and neither are blocking Redis commands, which may pop a value. */
function isRepeatable({ kind }: Request): boolean {
  return kind !== 'mutate' && kind !== 'await-keys'
}

function lateAnswer({ request }: Exchange): ReplyContent {
  return isRepeatable(request) ? rejected('timeout', LATE) : unknown(LATE)
}

const costOf = ({ request }: Exchange): number => REQUEST_BYTES + request.body.length
