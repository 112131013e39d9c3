import { probe } from '../platform/code-probe.ts'
import { CODES } from '../protocol/errors.ts'
import {
  isOlderVersion,
  RELAYS_SINCE,
  requestSince,
  upgradeRequiredMessage
} from '../protocol/formats.ts'
import type { GroupId, NodeId } from '../protocol/ids.ts'
import {
  decodeReply,
  encodeCancel,
  encodeRelay,
  encodeRequest,
  type Reply,
  type Request
} from '../protocol/request.ts'
import { type ReplyContent, rejected, unknown } from '../replication/commands.ts'
import type { PeerId, Transport } from '../transport/transport.ts'
import { AdmissionLimiter, BYTE_BOUNDS, REQUEST_BOUNDS } from './admission-control.ts'
import { mayForward } from './local-client.ts'

/** Requests that wait for others, such as those of watches, are bounded by their number alone. */
const PENDING_MAX = 20_000
/** A reply that is later than the deadline by so much was lost. */
const REPLY_GRACE_MS = 1_000
const EXPIRY_CHECK_MS = 1_000
const OVERLOAD_RETRY = { waitMs: 250 } as const
const QUEUE_FULL_RETRY = { waitMs: 20 } as const

/** What it needs of the node. */
export interface ForwarderDeps {
  readonly transport: Pick<Transport, 'send' | 'fill'>
  now(): number
  /** Of a node that is linked. */
  versionOf(node: NodeId): number | undefined
  /** One that no request on the links of this node has had: see OncePerLink. */
  newRequestId(): number
}

/** A request of a client on its way to another node. */
export interface ForwardedRequest {
  readonly from: PeerId
  readonly node: NodeId
  readonly request: Request
  /** Called once, unless the client gives the request up. */
  readonly respond: (answer: ReplyContent | Omit<Reply, 'id'>) => void
}

interface PendingRequest extends ForwardedRequest {
  readonly expiresAt: number
  readonly isCounted: boolean
}

/**
 * Sends requests of clients to nodes that these cannot reach, and the replies back. It decides
 * nothing and repeats nothing: which node, and whether again, is up to the client, as on a link of
 * its own. What comes from a node goes no further, so a request is sent on once at most.
 */
export class Forwarder {
  readonly #deps: ForwarderDeps
  /** By the id that the request has on the link to its node. */
  readonly #pending = new Map<number, PendingRequest>()
  /** Of each client: the same ids, by those that its requests have on its own link. */
  readonly #clients = new Map<PeerId, Map<number, number>>()
  readonly #requests: AdmissionLimiter
  readonly #bytes: AdmissionLimiter
  /** Requests that were sent on since this node started. */
  sent = 0
  #expiryCheckAt = 0
  #isClosed = false

  constructor(deps: ForwarderDeps) {
    this.#deps = deps
    this.#requests = new AdmissionLimiter(deps.now(), REQUEST_BOUNDS)
    this.#bytes = new AdmissionLimiter(deps.now(), BYTE_BOUNDS)
  }

  /** Requests without a reply. */
  get size(): number {
    return this.#pending.size
  }

  /** The node stops: clients are to use another one. */
  close(): void {
    this.#isClosed = true
  }

  send(forwarded: ForwardedRequest): void {
    const { node, request, respond } = forwarded
    const version = this.#isClosed ? undefined : this.#deps.versionOf(node)
    if (version === undefined) {
      probe('node: is to send a request on to a node without a link')
      respond(rejected('closed', 'this node has no link to the one that was asked'))
      return
    }
    const since = isOlderVersion(version) ? requestSince(request) : 1
    if (since > version) {
      respond(rejected('too_few_nodes', upgradeRequiredMessage(since, version)))
      return
    }
    const isCounted = request.kind !== 'await-grant' && request.kind !== 'watch'
    if (!this.#admit(request, isCounted)) {
      const message = `this node sends on too many requests. ${CODES.overloaded.advice}`
      respond(rejected('overloaded', message, OVERLOAD_RETRY))
      return
    }
    const id = this.#deps.newRequestId()
    const outgoing = { ...request, id }
    const parts = version < RELAYS_SINCE ? encodeRequest(outgoing) : encodeRelay(node, outgoing)
    const expiresAt = this.#deps.now() + request.timeoutMs + REPLY_GRACE_MS
    this.#pending.set(id, { ...forwarded, expiresAt, isCounted })
    const ids = this.#clients.get(forwarded.from)
    if (ids === undefined) this.#clients.set(forwarded.from, new Map([[request.id, id]]))
    else ids.set(request.id, id)
    const { transport } = this.#deps
    if (mayForward(transport, node, parts) && transport.send(node, parts)) {
      this.sent++
      return
    }
    this.#complete(id, rejected('overloaded', 'the queue to the node is full', QUEUE_FULL_RETRY))
  }

  /** A reply of `node`; false: it is not to a request that was sent on. */
  onReply(node: NodeId, head: readonly unknown[], body: Uint8Array): boolean {
    if (this.#pending.size === 0) return false
    const id = head[1] as number
    const pending = this.#pending.get(id)
    if (pending?.node !== node) return false
    this.#complete(id, decodeReply(head, body))
    return true
  }

  /** The client no longer waits for its request `id`. */
  cancel(from: PeerId, id: number): void {
    const outgoing = this.#clients.get(from)?.get(id)
    if (outgoing !== undefined) this.#drop(outgoing)
  }

  /** The link to a client or a node is down. */
  onLinkDown(peer: PeerId): void {
    for (const id of [...(this.#clients.get(peer)?.values() ?? [])]) this.#drop(id)
    for (const [id, { node, request }] of this.#pending) {
      if (node !== peer) continue
      probe('node: a link ends with requests of clients on it')
      const message = 'the link to the node that was asked is down'
      this.#complete(id, request.kind === 'mutate' ? unknown(message) : rejected('closed', message))
    }
  }

  /** Call it about ten times a second. */
  tick(now: number): void {
    this.#requests.tick(now)
    this.#bytes.tick(now)
    if (now < this.#expiryCheckAt) return
    this.#expiryCheckAt = now + EXPIRY_CHECK_MS
    for (const [id, pending] of this.#pending)
      if (now >= pending.expiresAt) this.#release(id, pending)
  }

  #admit({ body }: Request, isCounted: boolean): boolean {
    if (this.#pending.size >= PENDING_MAX) return false
    if (!isCounted) return true
    if (!this.#requests.admit(1)) return false
    if (this.#bytes.admit(body.length)) return true
    this.#requests.release(1, false)
    return false
  }

  #drop(id: number): void {
    const pending = this.#pending.get(id)
    if (pending === undefined) return
    this.#release(id, pending)
    this.#deps.transport.send(pending.node, encodeCancel(id))
  }

  #complete(id: number, answer: ReplyContent | Reply): void {
    const pending = this.#pending.get(id)
    if (pending === undefined) return
    this.#release(id, pending, answer.code === '')
    pending.respond(answer)
  }

  #release(id: number, { from, isCounted, request }: PendingRequest, isCompleted = false): void {
    this.#pending.delete(id)
    const ids = this.#clients.get(from)
    ids?.delete(request.id)
    if (ids?.size === 0) this.#clients.delete(from)
    if (!isCounted) return
    this.#requests.release(1, isCompleted)
    this.#bytes.release(request.body.length, isCompleted)
  }
}

/** Requests that were on their way when the refusal left come sooner than this. */
const RETRY_MS_MIN = 300
/** A client that comes back later than this has another reason. */
const REDIRECT_TTL_MS = 10_000
/** Then it is named the leader again: a direct way may have opened. */
const UNREACHABLE_TTL_MS = 60_000

/** A client that was named the leader of a group. */
interface Redirect {
  readonly group: GroupId
  readonly at: number
  expiresAt: number
  /** It came back: it cannot reach that node. */
  isUnreachable: boolean
}

/**
 * Finds clients that cannot reach the leader they were named. Clients of version 1 cannot say so:
 * they send the request to the same follower again.
 */
export class RedirectTracker {
  readonly #clients = new Map<PeerId, Map<NodeId, Redirect>>()

  onLinkDown(client: PeerId): void {
    this.#clients.delete(client)
  }

  /** `client` is about to be named `leader` for `group`: whether that is of no use to it. */
  isUnreachable(client: PeerId, leader: NodeId, group: GroupId, now: number): boolean {
    let leaders = this.#clients.get(client)
    if (leaders === undefined) {
      leaders = new Map()
      this.#clients.set(client, leaders)
    }
    const redirect = leaders.get(leader)
    if (redirect === undefined || now >= redirect.expiresAt) {
      leaders.set(leader, {
        group,
        at: now,
        expiresAt: now + REDIRECT_TTL_MS,
        isUnreachable: false
      })
      return false
    }
    if (redirect.isUnreachable) return true
    if (redirect.group !== group || now < redirect.at + RETRY_MS_MIN) return false
    redirect.isUnreachable = true
    redirect.expiresAt = now + UNREACHABLE_TTL_MS
    return true
  }
}
