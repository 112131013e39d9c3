import { probe } from '../platform/code-probe.ts'
import type { ClusterMap } from '../protocol/cluster-map.ts'
import { isDecisionType, isNodeOnlyType, operationTypeOf, sessionOf } from '../protocol/command.ts'
import { CODES } from '../protocol/errors.ts'
import { isOlderVersion, requestSince, upgradeRequiredMessage } from '../protocol/formats.ts'
import { type NodeId, SYSTEM_GROUP } from '../protocol/ids.ts'
import { KEY_BYTES_MAX, TIMEOUT_MS_MAX } from '../protocol/limits.ts'
import { isLockMaintenanceType } from '../protocol/lock.ts'
import type { Request } from '../protocol/request.ts'
import { encodePosition } from '../protocol/watch.ts'
import {
  ok,
  outcomeReply,
  type ReplyContent,
  type Responder,
  readOutcomeRequest,
  readScan,
  rejected
} from '../replication/commands.ts'
import type { Replica } from '../replication/replica.ts'
import type { ReplicaHost } from '../replication/replica-host.ts'
import type { Scans } from '../replication/scans.ts'
import type { PeerId } from '../transport/transport.ts'
import {
  AdmissionLimiter,
  BYTE_BOUNDS,
  PREPARE_EXTRA_BYTES,
  REQUEST_BOUNDS,
  RequestQueue,
  SCAN_PAGE_BOUNDS
} from './admission-control.ts'
import type { Caller } from './cluster/peer-links.ts'
import type { RequestLog } from './request-log.ts'

/** Where an answer goes. */
export type Respond = (answer: ReplyContent) => void

/** Who counts the visits. */
export interface RequestTracker {
  /** Called once for each visit, before its answer is sent. */
  onFinished(active: ActiveRequest, answer: ReplyContent): void
}

/** What is known of a request when it comes in at `now`, on the monotonic clock. */
export interface Arrival {
  readonly from: PeerId
  readonly request: Request
  readonly respond: Respond
  readonly now: number
}

/** So many bytes to forward, encrypt, log and send twice take as long as a small request. */
const BYTES_PER_WEIGHT = 16 * 1024
/** Of its time; who has waited for longer would hardly be answered before its deadline. */
const QUEUE_TIME_SHARE_MAX = 0.7

/**
 * A request inside a node, from its admission to its answer. It leaves with its answer, when its
 * deadline passes, or when its sender gives it up; a mutation that was proposed stays to its end,
 * for its entry is in memory as long.
 */
export class ActiveRequest implements Responder {
  readonly from: PeerId
  readonly id: number
  readonly bytes: number
  /** What it takes of a turn, in small requests. */
  readonly weight: number
  readonly request: Request
  /** When it came in. */
  readonly receivedAt: number
  readonly #deps: RequestTracker
  readonly #isRead: boolean
  readonly #deadline: number
  /** Undefined: it has left. */
  #respond: Respond | undefined
  #isCancelled = false

  constructor(deps: RequestTracker, { from, request, respond, now }: Arrival) {
    this.#deps = deps
    this.from = from
    this.id = request.id
    this.request = request
    this.receivedAt = now
    this.#isRead = request.kind !== 'mutate'
    this.bytes = request.body.length
    this.weight = 1 + Math.floor(this.bytes / BYTES_PER_WEIGHT)
    this.#deadline = now + request.timeoutMs
    this.#respond = respond
  }

  /** Nobody will read its answer. */
  get isCancelled(): boolean {
    return this.#isCancelled
  }

  get isAnswered(): boolean {
    return this.#respond === undefined
  }

  respond(answer: ReplyContent): void {
    const respond = this.#respond
    if (respond === undefined) return
    this.#respond = undefined
    this.#deps.onFinished(this, answer)
    if (!this.#isCancelled) respond(answer)
  }

  /** Refuses it, if it waited for so long that it would hardly be served in time. */
  shedIfLate(now: number): void {
    if (
      this.isExpired(now) ||
      now - this.receivedAt < QUEUE_TIME_SHARE_MAX * this.request.timeoutMs
    )
      return
    this.respond(rejected('overloaded', `it waited in line too long. ${CODES.overloaded.advice}`))
  }

  isExpired(now: number): boolean {
    if (this.#respond === undefined) return true
    if (!this.#isCancelled && now < this.#deadline) return false
    this.respond(rejected('timeout', 'its deadline passed before it was begun'))
    return true
  }

  /** A read leaves at once; a mutation when it is about to be proposed, or with its answer. */
  cancel(now: number): void {
    this.#isCancelled = true
    if (this.#isRead) this.isExpired(now)
  }
}

/** What the door asks of the node behind it. */
export interface RequestHandlerDeps {
  readonly host: ReplicaHost
  readonly scans: Scans
  map(): ClusterMap | undefined
  /** A ClusterView, encoded for `from`; undefined before there is a map. */
  view(from: PeerId): Uint8Array | undefined
  /** A Prospect, encoded for `from`. Requires: the system group is led here. */
  placementStatus(from: PeerId): Uint8Array
  leaderOf(group: number): NodeId | undefined
  /** The store takes less than comes in. */
  isStoreBehind(): boolean
  callerOf(peer: PeerId): Caller
  readonly requestLog: RequestLog
}

/** Of the time a request has; nobody knows exactly how long it will stay. */
const LATENCY_SHARE_MAX = 0.6

/** Who is refused comes back so late: sooner than what is inside has left. */
const OVERLOAD_RETRY = { waitMs: 250 } as const
const LATER = CODES.overloaded.advice

/** `applied` says that the partition refuses, and not the node. */
function tooManySessions({ state }: Replica): ReplyContent {
  const message =
    'too many new clients wrote to this partition within ten minutes: keep one open, or use HTTP'
  return rejected('overloaded', message, { waitMs: 1_000, applied: state.applied.index })
}

const EMPTY = new Uint8Array(0)

/**
 * Where requests enter a node, whoever sent them: admits, finds the replica, sees that it answers
 * or that nobody waits for the answer any more.
 */
export class RequestHandler implements RequestTracker {
  readonly #deps: RequestHandlerDeps
  /** Of each sender, by the id of the request: those that were not answered at once. */
  readonly #active = new Map<PeerId, Map<number, ActiveRequest>>()
  readonly #reads: AdmissionLimiter
  readonly #scans: AdmissionLimiter
  readonly #mutations: AdmissionLimiter
  readonly #mutationBytes: AdmissionLimiter
  /** Those that take turns to answer. */
  readonly #queues = { get: this.#createQueue(), mutate: this.#createQueue() } as const
  #inFlight = 0
  #inFlightBytes = 0
  #closing = false

  constructor(deps: RequestHandlerDeps) {
    this.#deps = deps
    this.#reads = new AdmissionLimiter(this.#now(), REQUEST_BOUNDS)
    this.#scans = new AdmissionLimiter(this.#now(), SCAN_PAGE_BOUNDS)
    this.#mutations = new AdmissionLimiter(this.#now(), REQUEST_BOUNDS)
    this.#mutationBytes = new AdmissionLimiter(this.#now(), BYTE_BOUNDS)
  }

  /** How many of each class may be inside now. */
  get limits(): { readonly reads: number; readonly mutations: number } {
    return { reads: this.#reads.limit, mutations: this.#mutations.limit }
  }

  /** How many bytes of mutations may be inside now. */
  get bytesLimit(): number {
    return this.#mutationBytes.limit
  }

  /** Requests without a place in a turn yet. */
  get waiting(): number {
    return this.#queues.get.waiting + this.#queues.mutate.waiting
  }

  /**
   * Measures what leaves, and how long turns are: a timer came `lateMs` after it was due. Call it
   * about ten times a second.
   */
  tick(now: number, lagMs: number): void {
    this.#reads.tick(now)
    this.#scans.tick(now)
    this.#mutations.tick(now)
    this.#mutationBytes.tick(now)
    const { get, mutate } = this.#queues
    for (const queue of [get, mutate]) for (const active of queue.queued()) active.shedIfLate(now)
    get.tick(lagMs, this.#reads.limit)
    mutate.tick(lagMs, this.#mutations.limit)
  }

  /** Serves those who wait in the places that are free; whether there was anybody. */
  startQueued(): boolean {
    const hasStartedWrites = this.#queues.mutate.startQueued()
    return this.#queues.get.startQueued() || hasStartedWrites
  }

  /** Requests being worked on. */
  get inFlight(): number {
    return this.#inFlight
  }

  /** Bytes of their bodies. */
  get inFlightBytes(): number {
    return this.#inFlightBytes
  }

  /** From now on nothing new is let in. */
  close(): void {
    this.#closing = true
  }

  /**
   * `respond` is called once, at once or later, unless `from` gives the request up before.
   * Requires: ids of a sender are unique as long as its link stands.
   */
  handle(from: PeerId, request: Request, respond: Respond): void {
    const rejection = this.#checkAndAdmit(from, request)
    if (rejection !== undefined) {
      this.#record(from, request, rejection.code, this.#now())
      respond(rejection)
      return
    }
    const active = new ActiveRequest(this, { from, request, respond, now: this.#now() })
    this.#inFlight++
    this.#inFlightBytes += active.bytes
    const queue = this.#queueOf(request)
    if (queue === undefined) this.#serve(request, active)
    else queue.submit(active)
    if (active.isAnswered) return
    const requests = this.#active.get(from)
    if (requests === undefined) this.#active.set(from, new Map([[request.id, active]]))
    else requests.set(request.id, active)
  }

  /**
   * `from` no longer waits for request `id`: it is dropped, unless it is a mutation that was
   * proposed already. No answer will be sent.
   */
  cancel(from: PeerId, id: number): void {
    this.#active.get(from)?.get(id)?.cancel(this.#now())
  }

  /** The link of `from` is down: nobody waits for the answers to what came by it. */
  onLinkDown(from: PeerId): void {
    const requests = this.#active.get(from)
    if (requests === undefined) return
    this.#active.delete(from)
    if (requests.size > 0) probe('node: those who ask are gone before their answer')
    for (const active of requests.values()) active.cancel(this.#now())
  }

  /** Of visits alone. */
  onFinished(active: ActiveRequest, { code }: ReplyContent): void {
    const result = active.isCancelled ? 'given_up' : code === '' ? 'ok' : code
    this.#record(active.from, active.request, result, active.receivedAt)
    this.#inFlight--
    this.#inFlightBytes -= active.bytes
    const requests = this.#active.get(active.from)
    // Another life of the sender may use the number for something else.
    const hadWaited = requests?.get(active.id) === active
    if (hadWaited) requests?.delete(active.id)
    const isCompleted = hadWaited && code === ''
    const { kind } = active.request
    if (kind === 'get' || kind === 'mutate') this.#queues[kind].release(active)
    const limiter = this.#limiterOf(active.request)
    limiter?.release(1, isCompleted)
    if (limiter === this.#mutations) this.#mutationBytes.release(active.bytes, isCompleted)
  }

  #record(from: PeerId, request: Request, result: string, receivedAt: number): void {
    this.#deps.requestLog.record({
      caller: this.#deps.callerOf(from),
      request,
      result,
      startedAt: receivedAt
    })
  }

  #now(): number {
    return this.#deps.host.clock.monotonic()
  }

  #checkAndAdmit(from: PeerId, request: Request): ReplyContent | undefined {
    const map = this.#deps.map()
    if (request.kind === 'map') return undefined
    if (map === undefined) return rejected('not_leader', 'this node belongs to no cluster yet')
    if (request.clusterId !== map.clusterId) {
      return rejected('wrong_cluster', 'the request is for another cluster')
    }
    if (request.epoch < map.epoch) {
      probe('node: is asked by an old map')
      return rejected('wrong_epoch', 'the map moved on')
    }
    // Right after an upgrade of the cluster: the sender has the map that says so.
    const isAhead = request.epoch > map.epoch && isOlderVersion(map.clusterVersion)
    // Of commands the replica looks at what is in them.
    const since = request.kind === 'mutate' && !isAhead ? 1 : requestSince(request)
    if (since > map.clusterVersion) {
      if (isAhead) return rejected('wrong_epoch', 'this node has not received that map yet')
      return rejected('too_few_nodes', upgradeRequiredMessage(since, map.clusterVersion))
    }
    if (request.timeoutMs > TIMEOUT_MS_MAX) {
      return rejected('invalid_argument', `timeout is over ${TIMEOUT_MS_MAX} ms`)
    }
    // What was asked of this node itself before it stops is finished.
    if (this.#closing && this.#deps.callerOf(from) !== 'self') {
      probe('node: is asked while it stops')
      return rejected('not_leader', 'this node is stopping')
    }
    if (this.#isInternal(request) && this.#deps.callerOf(from) === 'client') {
      probe('node: a client sends what is for nodes alone')
      return rejected('invalid_argument', 'only nodes ask for that')
    }
    const exceeded = this.#admit(request)
    if (exceeded === undefined) return undefined
    return rejected(
      'overloaded',
      `this node has too many ${exceeded} inside. ${LATER}`,
      OVERLOAD_RETRY
    )
  }

  #isInternal({ kind, body }: Request): boolean {
    return kind === 'mutate' && isNodeOnlyType(operationTypeOf(body))
  }

  /** Lets `request` in; else says what there is too much of. */
  #admit(request: Request): 'bytes' | 'requests' | undefined {
    const limiter = this.#limiterOf(request)
    if (limiter === undefined) return undefined
    const isMutation = request.kind === 'mutate'
    // Else it could not be answered before its deadline, and nobody would know what became of it.
    const queue = isMutation ? this.#queues.mutate : this.#queues.get
    const isLate =
      queue.waiting > 0 && limiter.expectedLatencyMs > LATENCY_SHARE_MAX * request.timeoutMs
    if (isLate || !limiter.admit(1)) return 'requests'
    if (!isMutation) return undefined
    const isPrepare = operationTypeOf(request.body) === 'prepare'
    const isAcceptable = isPrepare || !this.#deps.isStoreBehind()
    const extra = isPrepare ? PREPARE_EXTRA_BYTES : 0
    if (isAcceptable && this.#mutationBytes.admit(request.body.length, extra)) return undefined
    limiter.release(1, false)
    return 'bytes'
  }

  /** Undefined: what it takes to be served at all is answered, whatever else is inside. */
  #limiterOf({ kind, group, body }: Request): AdmissionLimiter | undefined {
    if (kind === 'get') return this.#reads
    if (kind === 'scan') return this.#scans
    if (kind !== 'mutate' || group === SYSTEM_GROUP) return undefined
    // What ends transactions and keeps locks lets others go on.
    const type = operationTypeOf(body)
    return isDecisionType(type) || isLockMaintenanceType(type) ? undefined : this.#mutations
  }

  #createQueue(): RequestQueue<ActiveRequest> {
    return new RequestQueue((active) => {
      if (!active.isExpired(this.#now())) this.#serve(active.request, active)
    })
  }

  /** Undefined: it is answered at once, or needs no turn of others. */
  #queueOf(request: Request): RequestQueue<ActiveRequest> | undefined {
    const { kind, group, consistency } = request
    if (this.#limiterOf(request) === undefined || !this.#deps.host.get(group)?.isLeader) {
      return undefined
    }
    if (kind === 'mutate') return this.#queues.mutate
    return kind === 'get' && consistency === 'strong' ? this.#queues.get : undefined
  }

  #serve(request: Request, responder: ActiveRequest): void {
    const { kind, group, body } = request
    if (kind === 'map') {
      const view = this.#deps.view(responder.from)
      responder.respond(view === undefined ? rejected('not_leader', 'no map yet') : ok(0, view))
      return
    }
    if (kind === 'watch') {
      this.#deps.host.watches.handle(body, responder)
      return
    }
    const replica = this.#deps.host.get(group)
    // One that waits for its state knows nothing yet, not even how far its group is.
    if (replica === undefined || replica.state.applied.index === 0) {
      const leader = this.#deps.leaderOf(group) ?? ''
      responder.respond(rejected('not_leader', `group ${group} is not on this node`, { leader }))
      return
    }
    if (kind === 'basis') responder.respond(ok(replica.state.applied.index, EMPTY))
    else if (kind === 'mutate' && this.#isSessionTableFull(replica, responder))
      responder.respond(tooManySessions(replica))
    else if (kind === 'mutate') replica.mutate(body, responder)
    else if (kind === 'outcome') this.#outcome(replica, body, responder)
    else if (kind === 'scan') this.#scan(replica, request, responder)
    else if (kind === 'position') this.#position(replica, responder)
    else if (kind === 'prospect') this.#placementStatus(replica, responder)
    else if (kind !== 'get') this.#lock(replica, request, responder)
    else this.#get(replica, request, responder)
  }

  /** Whether there is no place for the session of a client that comes for the first time. */
  #isSessionTableFull(
    { isLeader, state, clock }: Replica,
    { from, request }: ActiveRequest
  ): boolean {
    if (!isLeader || !state.sessions.isNearlyFull) return false
    if (this.#deps.callerOf(from) !== 'client') return false
    const session = sessionOf(request.body)
    return session !== undefined && !state.sessions.admitsClient(session, clock.peek())
  }

  /** A strong read of what a transaction's anchor knows of it. */
  #outcome(replica: Replica, body: Uint8Array, responder: Responder): void {
    const id = readOutcomeRequest(body)
    if (id === undefined) {
      responder.respond(rejected('invalid_argument', 'not the name of a transaction'))
      return
    }
    this.#deps.host.read(replica, {
      run: () => responder.respond(outcomeReply(replica.state, id)),
      fail: () => responder.respond(replica.notLeader()),
      isExpired: (now) => responder.isExpired(now)
    })
  }

  #scan(replica: Replica, envelope: Request, responder: Responder): void {
    const request = readScan(envelope.body, responder)
    if (request === undefined) return
    const { consistency, minApplied: index } = envelope
    this.#deps.scans.answer({ replica, request, consistency, index, responder })
  }

  /** A strong read of how far the group has come. */
  #position(replica: Replica, responder: Responder): void {
    this.#deps.host.read(replica, {
      run: () => {
        const { applied, counter } = replica.state
        responder.respond(ok(applied.index, encodePosition(counter)))
      },
      fail: () => responder.respond(replica.notLeader()),
      isExpired: (now) => responder.isExpired(now)
    })
  }

  /** A strong read of the cluster map, with what is to come of it. */
  #placementStatus(replica: Replica, responder: ActiveRequest): void {
    if (replica.group !== SYSTEM_GROUP) {
      responder.respond(rejected('invalid_argument', 'only the system group knows the cluster'))
      return
    }
    this.#deps.host.read(replica, {
      run: () =>
        responder.respond(
          ok(replica.state.applied.index, this.#deps.placementStatus(responder.from))
        ),
      fail: () => responder.respond(replica.notLeader()),
      isExpired: (now) => responder.isExpired(now)
    })
  }

  /** A strong read of a lock, at once or when its time has come. */
  #lock(replica: Replica, { kind, body }: Request, responder: Responder): void {
    const { lockWaits } = replica
    this.#deps.host.read(replica, {
      run: () =>
        kind === 'lock' ? lockWaits.view(body, responder) : lockWaits.awaitGrant(body, responder),
      fail: () => responder.respond(replica.notLeader()),
      isExpired: (now) => responder.isExpired(now)
    })
  }

  #get(replica: Replica, request: Request, responder: Responder): void {
    const { body: key, consistency, minApplied } = request
    const { host } = this.#deps
    if (key.length === 0 || key.length > KEY_BYTES_MAX) {
      responder.respond(rejected('invalid_argument', `a key has 1 to ${KEY_BYTES_MAX} bytes`))
    } else if (consistency === 'eventual') host.followerReads.readEventual(replica, key, responder)
    else if (consistency === 'session') {
      host.followerReads.readSession(replica, { key, index: minApplied }, responder)
    } else host.readStrong(replica, key, responder)
  }
}
