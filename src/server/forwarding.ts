import { sometimes } from '../platform/code-probe.ts'
import { CODES } from '../protocol/errors.ts'
import { isBehind, RELAYS_SINCE, requestSince, tooOld } from '../protocol/formats.ts'
import type { GroupId, NodeId } from '../protocol/ids.ts'
import {
  decodeReply,
  encodeCancel,
  encodeRelay,
  encodeRequest,
  type Reply,
  type Request
} from '../protocol/request.ts'
import { type Answered, rejected, unknown } from '../replication/commands.ts'
import type { PeerId, Transport } from '../transport/transport.ts'
import { Admission, BYTES, REQUESTS } from './admission-control.ts'
import { mayForward } from './local-client.ts'

/** Requests that wait for others, such as those of watches, are bounded by their number alone. */
const PENDING_MAX = 20_000
/** A reply that is later than the deadline by so much was lost. */
const LATE_MS = 1_000
const SWEEP_MS = 1_000
const FULL = { waitMs: 250 } as const
const QUEUE_FULL = { waitMs: 20 } as const

/** What it needs of the node. */
export interface RelayDeps {
  readonly transport: Pick<Transport, 'send' | 'fill'>
  now(): number
  /** Of a node that is linked. */
  versionOf(node: NodeId): number | undefined
  /** One that no request on the links of this node has had: see OncePerLink. */
  newRequestId(): number
}

/** A request of a client on its way to another node. */
export interface RelayedRequest {
  readonly from: PeerId
  readonly node: NodeId
  readonly request: Request
  /** Called once, unless the client gives the request up. */
  readonly respond: (answer: Answered | Omit<Reply, 'id'>) => void
}

interface Pending extends RelayedRequest {
  readonly until: number
  readonly isCounted: boolean
}

/**
 * Sends requests of clients to nodes that these cannot reach, and the replies back. It decides
 * nothing and repeats nothing: which node, and whether again, is up to the client, as on a link of
 * its own. What comes from a node goes no further, so a request is sent on once at most.
 */
export class Relays {
  readonly #deps: RelayDeps
  /** By the id that the request has on the link to its node. */
  readonly #pending = new Map<number, Pending>()
  /** Of each client: the same ids, by those that its requests have on its own link. */
  readonly #clients = new Map<PeerId, Map<number, number>>()
  readonly #requests: Admission
  readonly #bytes: Admission
  /** Requests that were sent on since this node started. */
  sent = 0
  #sweepAt = 0
  #isClosed = false

  constructor(deps: RelayDeps) {
    this.#deps = deps
    this.#requests = new Admission(deps.now(), REQUESTS)
    this.#bytes = new Admission(deps.now(), BYTES)
  }

  /** Requests without a reply. */
  get size(): number {
    return this.#pending.size
  }

  /** The node stops: clients are to use another one. */
  close(): void {
    this.#isClosed = true
  }

  send(relayed: RelayedRequest): void {
    const { node, request, respond } = relayed
    const version = this.#isClosed ? undefined : this.#deps.versionOf(node)
    if (version === undefined) {
      sometimes('node: is to send a request on to a node without a link')
      respond(rejected('closed', 'this node has no link to the one that was asked'))
      return
    }
    const since = isBehind(version) ? requestSince(request) : 1
    if (since > version) {
      respond(rejected('too_few_nodes', tooOld(since, version)))
      return
    }
    const isCounted = request.kind !== 'await-grant' && request.kind !== 'watch'
    if (!this.#admits(request, isCounted)) {
      const message = `this node sends on too many requests. ${CODES.overloaded.advice}`
      respond(rejected('overloaded', message, FULL))
      return
    }
    const id = this.#deps.newRequestId()
    const own = { ...request, id }
    const parts = version < RELAYS_SINCE ? encodeRequest(own) : encodeRelay(node, own)
    const until = this.#deps.now() + request.timeoutMs + LATE_MS
    this.#pending.set(id, { ...relayed, until, isCounted })
    const ids = this.#clients.get(relayed.from)
    if (ids === undefined) this.#clients.set(relayed.from, new Map([[request.id, id]]))
    else ids.set(request.id, id)
    const { transport } = this.#deps
    if (mayForward(transport, node, parts) && transport.send(node, parts)) {
      this.sent++
      return
    }
    this.#end(id, rejected('overloaded', 'the queue to the node is full', QUEUE_FULL))
  }

  /** A reply of `node`; false: it is not to a request that was sent on. */
  reply(node: NodeId, head: readonly unknown[], body: Uint8Array): boolean {
    if (this.#pending.size === 0) return false
    const id = head[1] as number
    const pending = this.#pending.get(id)
    if (pending?.node !== node) return false
    this.#end(id, decodeReply(head, body))
    return true
  }

  /** The client no longer waits for its request `id`. */
  giveUp(from: PeerId, id: number): void {
    const own = this.#clients.get(from)?.get(id)
    if (own !== undefined) this.#drop(own)
  }

  /** The link to a client or a node is down. */
  gone(peer: PeerId): void {
    for (const id of [...(this.#clients.get(peer)?.values() ?? [])]) this.#drop(id)
    for (const [id, { node, request }] of this.#pending) {
      if (node !== peer) continue
      sometimes('node: a link ends with requests of clients on it')
      const lost = 'the link to the node that was asked is down'
      this.#end(id, request.kind === 'mutate' ? unknown(lost) : rejected('closed', lost))
    }
  }

  /** Call it about ten times a second. */
  tick(now: number): void {
    this.#requests.tick(now)
    this.#bytes.tick(now)
    if (now < this.#sweepAt) return
    this.#sweepAt = now + SWEEP_MS
    for (const [id, pending] of this.#pending) if (now >= pending.until) this.#leave(id, pending)
  }

  #admits({ body }: Request, isCounted: boolean): boolean {
    if (this.#pending.size >= PENDING_MAX) return false
    if (!isCounted) return true
    if (!this.#requests.admit(1)) return false
    if (this.#bytes.admit(body.length)) return true
    this.#requests.left(1, false)
    return false
  }

  #drop(id: number): void {
    const pending = this.#pending.get(id)
    if (pending === undefined) return
    this.#leave(id, pending)
    this.#deps.transport.send(pending.node, encodeCancel(id))
  }

  #end(id: number, answer: Answered | Reply): void {
    const pending = this.#pending.get(id)
    if (pending === undefined) return
    this.#leave(id, pending, answer.code === '')
    pending.respond(answer)
  }

  #leave(id: number, { from, isCounted, request }: Pending, served = false): void {
    this.#pending.delete(id)
    const ids = this.#clients.get(from)
    ids?.delete(request.id)
    if (ids?.size === 0) this.#clients.delete(from)
    if (!isCounted) return
    this.#requests.left(1, served)
    this.#bytes.left(request.body.length, served)
  }
}

/** Requests that were on their way when the refusal left come sooner than this. */
const RETURN_MS = 300
/** A client that comes back later than this has another reason. */
const FORGET_MS = 10_000
/** Then it is named the leader again: a direct way may have opened. */
const AWAY_MS = 60_000

/** A client that was named the leader of a group. */
interface SentBack {
  readonly group: GroupId
  readonly at: number
  until: number
  /** It came back: it cannot reach that node. */
  isAway: boolean
}

/**
 * Finds clients that cannot reach the leader they were named. Clients of version 1 cannot say so:
 * they send the request to the same follower again.
 */
export class SentBackClients {
  readonly #clients = new Map<PeerId, Map<NodeId, SentBack>>()

  gone(client: PeerId): void {
    this.#clients.delete(client)
  }

  /** `client` is about to be named `leader` for `group`: whether that is of no use to it. */
  isAway(client: PeerId, leader: NodeId, group: GroupId, now: number): boolean {
    let leaders = this.#clients.get(client)
    if (leaders === undefined) {
      leaders = new Map()
      this.#clients.set(client, leaders)
    }
    const known = leaders.get(leader)
    if (known === undefined || now >= known.until) {
      leaders.set(leader, { group, at: now, until: now + FORGET_MS, isAway: false })
      return false
    }
    if (known.isAway) return true
    if (known.group !== group || now < known.at + RETURN_MS) return false
    known.isAway = true
    known.until = now + AWAY_MS
    return true
  }
}
