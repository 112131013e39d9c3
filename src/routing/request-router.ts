import { unreachable } from '../platform/assert.ts'
import { probe } from '../platform/code-probe.ts'
import { Malformed } from '../protocol/bytes.ts'
import type { ClusterView } from '../protocol/cluster-map.ts'
import { CODES, type Failure, failure } from '../protocol/errors.ts'
import type { NodeId, SessionId } from '../protocol/ids.ts'
import { mergeExpiries } from '../protocol/read.ts'
import type { Reply } from '../protocol/request.ts'
import {
  type Call,
  cancelFailure,
  deadlineFailure,
  type Fetch,
  type GroupRoute,
  isMutation,
  loadClassOf,
  localOverload,
  mayApply,
  needsLeader,
  newCall,
  type SentRequest,
  unknownOutcome
} from './call.ts'
import { Connections } from './connections.ts'
import { Dispatcher, RejectionHandler, type ReplyContext } from './dispatch.ts'
import { InFlightRequests } from './in-flight.ts'
import { LatencyTracker } from './latency.ts'
import { LeaderCache } from './leader-cache.ts'
import { Fetcher, type RouterDeps } from './map-refresh.ts'
import { ReplicaSelector } from './replica-selection.ts'
import { decodeOutcome } from './reply.ts'
import { Throttle } from './throttle.ts'
import { TimerQueue } from './timer-queue.ts'
import type {
  CallOperation,
  CallOutcome,
  ClientEffect,
  ClientInput,
  ClientOptions
} from './types.ts'

const INSIDE_MAX = 1_024
const IN_FLIGHT_MAX = 100_000
/** The patience of a call is doubled each time it ends, up to this. */
const PATIENCE_MAX_MS = 4_000
const OVERLOADED_RETRY_MS = 100
/** While one address rejects this client, nodes at others have so long to restart. */
const RESTARTING_MS = 3_000
/** The same for a client that has not seen its cluster yet. */
const CONNECTING_MS = 700
/** What fills the queue to a node leaves within a turn or two. */
const QUEUE_FULL = localOverload('the queue to the node is full', 20)

type Transacted = CallOutcome & { readonly ok: true; readonly kind: 'transact' }

const NO_NODES: readonly NodeId[] = []

/**
 * The client: finds the leader of each key's group, sends, retries what is safe to retry, and tells
 * each caller once what became of its call. Pure: time comes with each input, chance from `random`,
 * and what it wants done it returns. One machine serves any number of callers.
 *
 * Exactly once: all copies of a mutation are the same bytes, so that the group's session table
 * answers a repetition. A call is reported `not_applied` only when every copy of it was refused or
 * none was sent; one copy without an answer makes it `unknown`.
 */
export class ClientMachine {
  readonly #deps: RouterDeps
  readonly #fetcher: Fetcher
  readonly #selector: ReplicaSelector
  readonly #dispatch: Dispatcher
  readonly #refusals: RejectionHandler
  readonly #inFlightMax: number
  readonly #insideMax: number
  readonly #unqueuedMax: number
  #alarm = Number.POSITIVE_INFINITY

  constructor(options: ClientOptions) {
    const { random, seeds, self } = options
    const requests = new InFlightRequests()
    const dial = (address: string): void => requests.emit({ type: 'dial', address })
    this.#deps = {
      random,
      requests,
      connections: new Connections(seeds, random, self === undefined ? dial : undefined),
      leaders: new LeaderCache(random),
      latencies: new LatencyTracker(),
      throttle: new Throttle(random),
      timerQueue: new TimerQueue()
    }
    this.#fetcher = new Fetcher(this.#deps)
    this.#selector = new ReplicaSelector(this.#deps, self)
    this.#inFlightMax = options.inFlightMax ?? IN_FLIGHT_MAX
    this.#insideMax = options.concurrencyMax ?? INSIDE_MAX
    this.#unqueuedMax = options.unqueuedMax ?? Number.POSITIVE_INFINITY
    this.#dispatch = new Dispatcher(this.#deps, this.#fetcher, this.#selector)
    this.#refusals = new RejectionHandler(this.#deps, this.#fetcher, this.#selector, this.#dispatch)
  }

  /** What it knows of the cluster; undefined before the first map came. */
  get view(): ClusterView | undefined {
    return this.#deps.leaders.view
  }

  /** Calls without an answer. */
  get inFlight(): number {
    return this.#dispatch.calls.size
  }

  /** Whether some node refuses calls just now. */
  isShedding(now: number): boolean {
    return this.#deps.throttle.isActive(now)
  }

  /**
   * How long to wait, in ms, before a call that only the leader of `key` can answer; 0: it may be
   * made at once, and then as `admitted`. What a call does about it itself comes later and costs
   * more.
   */
  shedMs(kind: CallOperation['kind'], key: Uint8Array, now: number): number {
    return this.#dispatch.shedMs(kind, key, now)
  }

  /** An id that no request of this machine has. */
  newRequestId(): number {
    return this.#deps.requests.newId()
  }

  /** Of mutations first sent now. */
  get session(): SessionId {
    return this.#dispatch.session
  }

  /** For messages: what stands between us and the cluster; empty when nothing does. */
  get problem(): string {
    const { connections, leaders } = this.#deps
    if (connections.links.length === 0) return `no link${connections.dialErrors}`
    return leaders.map === undefined ? 'no cluster map yet' : ''
  }

  /** For messages: addresses of nodes that cannot be dialled, each with the reason. */
  get outOfReach(): readonly string[] {
    return this.#deps.connections.unreachableAddresses(this.view?.unreachable ?? [])
  }

  /** Begins to look for a map without a call, as `call` would. */
  start(now: number): readonly ClientEffect[] {
    this.#fetcher.refreshMap(now)
    return this.#settle()
  }

  /** `now` in milliseconds, monotonic. The effects are to be carried out in order. */
  step(input: ClientInput, now: number): readonly ClientEffect[] {
    switch (input.type) {
      case 'call':
        this.#call(input, now)
        break
      case 'cancel':
        this.#cancel(input.call, now)
        // More may be given up in this turn: nobody is let in before.
        if (this.#dispatch.hasLine) this.#wakeAt(now)
        return this.#settle()
      case 'link-up':
        this.#deps.connections.onLinkUp(input.node, input.relays ?? false, now)
        this.#fetcher.onLinkUp(now)
        this.#dispatch.sendAllWaiting(now)
        break
      case 'link-down':
        this.#linkDown(input.node, now)
        break
      case 'dial-failed':
        this.#deps.connections.onDialFailed(input, now)
        this.#dispatch.sendAllWaiting(now)
        break
      case 'reply':
        this.#reply(input.node, input.reply, now)
        break
      case 'unsent':
        this.#unsent(input.node, input.request, now)
        break
      case 'view':
        if (this.#deps.leaders.adopt(input.view, true)) {
          this.#fetcher.onMap(now)
          this.#dispatch.onMap(now)
        }
        break
      case 'leader': {
        const route = this.#deps.leaders.of(input.group)
        this.#deps.leaders.confirmLeader(route, input.node)
        this.#dispatch.sendWaiting(route, now)
        break
      }
      case 'wake':
        this.#wake(now)
        break
      default:
        unreachable(input)
    }
    this.#dispatch.enterMore(this.#insideMax, now)
    if (this.#deps.connections.isRejected) this.#endRejected(now)
    return this.#settle()
  }

  /** Why no node will serve this client, whatever it calls; undefined: one may. */
  rejection(now: number): Failure | undefined {
    const { connections, leaders } = this.#deps
    const graceMs = leaders.map === undefined ? CONNECTING_MS : RESTARTING_MS
    const rejection = connections.rejection(now, graceMs)
    if (rejection === undefined) return undefined
    const code = rejection === 'wrong-key' ? 'unauthenticated' : 'wrong_cluster'
    const reason =
      rejection === 'wrong-key' ? 'the cluster has another key' : 'another cluster answers'
    return failure(code, `${reason}${connections.dialErrors}. ${CODES[code].advice}`)
  }

  /** Why a client that does not wait for its cluster gives up; undefined: it may be there. */
  get absence(): Failure | undefined {
    const { connections } = this.#deps
    if (connections.haveAllSeedsFailed)
      return failure('unavailable', `no node can be reached${connections.dialErrors}`)
    if (!this.#fetcher.hasMapFetchFailed) return undefined
    return failure('unavailable', 'the node that answers belongs to no cluster yet')
  }

  #endRejected(now: number): void {
    const failed = this.rejection(now)
    if (failed === undefined) return
    for (const call of [...this.#dispatch.calls.values()]) {
      this.#dispatch.fail(call, mayApply(call) ? unknownOutcome(failed.message) : failed, now)
    }
  }

  #settle(): readonly ClientEffect[] {
    const { timerQueue, requests } = this.#deps
    if (timerQueue.next < this.#alarm) this.#wakeAt(timerQueue.next)
    return requests.drain()
  }

  #wakeAt(at: number): void {
    this.#alarm = at
    this.#deps.requests.emit({ type: 'wake-at', at })
  }

  #wake(now: number): void {
    this.#alarm = Number.POSITIVE_INFINITY
    const { timerQueue } = this.#deps
    for (let due = timerQueue.take(now); due !== undefined; due = timerQueue.take(now)) {
      if (due.type === 'call') this.#attend(due, now)
      else if (due.type === 'fetch') this.#fetcher.run(due, now)
      else this.#dispatch.sendWaiting(due, now)
    }
  }

  #call(input: ClientInput & { type: 'call' }, now: number): void {
    const isFull = input.queues !== true && this.#dispatch.unqueued >= this.#unqueuedMax
    if (isFull || this.inFlight >= this.#inFlightMax) {
      const message = `${this.inFlight} calls are in flight already; wait for some to end`
      const failed = { ...failure('overloaded', message), retryAfterMs: OVERLOADED_RETRY_MS }
      const outcome: CallOutcome = { ok: false, failure: failed }
      this.#deps.requests.emit({ type: 'complete', call: input.call, outcome })
      return
    }
    const call = newCall(input, now, this.#deps.random)
    this.#fetcher.refreshMapIfOld(now)
    this.#dispatch.enter(call, this.#insideMax, now)
  }

  /** The time of a call has come: its end, its next try, or the end of its patience. */
  #attend(call: Call, now: number): void {
    const { route } = call
    if (now >= call.deadline) this.#dispatch.fail(call, deadlineFailure(call, this.problem), now)
    else if (route === undefined) this.#dispatch.route(call, now)
    else if (call.state === 'backoff') this.#dispatch.send(call, route, now)
    else this.#lose(call, route, now)
  }

  /** Patience is over. Its copies stay where they are; another node may know better. */
  #lose(call: Call, route: GroupRoute, now: number): void {
    const { leaders, connections, latencies } = this.#deps
    call.hedgeMs = Math.min(PATIENCE_MAX_MS, call.hedgeMs * 2)
    call.hedgeAt = now + call.hedgeMs
    this.#dispatch.schedule(call)
    this.#fetcher.refreshMap(now)
    call.rejectedBy = NO_NODES
    if (call.state === 'sent') {
      if (needsLeader(call)) route.isSuspect = true
      else
        for (const copy of call.copies) latencies.recordSilence(copy.node, now - copy.sentAt, now)
      const node = this.#selector.selectHedge(call, route, now)
      if (node !== undefined) {
        probe('client: asks another node while one is silent')
        this.#dispatch.sendCopy(call, { node, isProbe: false }, now)
      }
    } else if (route.leader !== undefined && !connections.isLinked(route.leader)) {
      leaders.invalidate(route, route.leader)
    }
    if (route.probe?.owner === call) route.probe = undefined
    this.#dispatch.sendWaiting(route, now)
  }

  #reply(link: NodeId, reply: Reply, now: number): void {
    const pending = this.#deps.requests.take(link, reply.id)
    if (pending === undefined) return
    const { node } = pending
    if (node !== link) this.#relayed(node, reply, now)
    // Epochs of other clusters mean nothing here, and a map tells its cluster and epoch itself.
    const ours = reply.code !== 'wrong_cluster' && !isForMap(pending.owner)
    if (ours) this.#fetcher.onEpoch(reply.epoch, node, now)
    if (pending.owner.type === 'fetch') {
      this.#errandAnswered(pending.owner, reply, now)
      return
    }
    const call = pending.owner
    const route = call.route as GroupRoute
    this.#dispatch.dropCopy(call, route, pending)
    if (call.operation.kind === 'get' && !needsLeader(call) && reply.outcome === 'ok') {
      this.#deps.latencies.record(node, now - pending.sentAt, now)
    }
    const answer = { call, route, node, reply }
    if (reply.outcome === 'ok') this.#accepted(answer, now)
    else if (reply.outcome === 'unknown') this.#leftOpen(answer, now)
    else this.#refusals.handle(answer, now)
    this.#dispatch.sendWaiting(route, now)
  }

  /** `closed` is the answer of the relay itself: it has no link to `node`. */
  #relayed(node: NodeId, { code }: Reply, now: number): void {
    const { relays } = this.#deps.connections
    if (code === 'closed') relays.onMiss(node, now)
    else relays.onReply(node, now)
  }

  /** That copy surely did nothing, and the node did not refuse it: its queue is waited for. */
  #unsent(link: NodeId, request: number, now: number): void {
    const pending = this.#deps.requests.take(link, request)
    if (pending === undefined) return
    if (pending.owner.type === 'fetch') {
      this.#fetcher.retryLater(pending.owner, now)
      return
    }
    const call = pending.owner
    const route = call.route as GroupRoute
    this.#dispatch.dropCopy(call, route, pending)
    call.rejection = QUEUE_FULL
    this.#dispatch.retryLater(call, now, QUEUE_FULL.waitMs)
    this.#dispatch.sendWaiting(route, now)
  }

  #errandAnswered(fetch: Fetch, reply: Reply, now: number): void {
    if (!this.#fetcher.onReply(fetch, reply, now)) return
    if (fetch.route === undefined) this.#dispatch.onMap(now)
    else this.#dispatch.sendWaiting(fetch.route, now)
  }

  #accepted(answer: ReplyContext, now: number): void {
    const { call, route, node, reply } = answer
    let outcome: CallOutcome
    try {
      outcome = decodeOutcome(call, route, reply, this.#deps.leaders.map?.settings.partitions ?? 1)
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      const bad = { ...reply, message: `bad answer: ${error.message}` }
      this.#leftOpen({ ...answer, reply: bad }, now)
      return
    }
    this.#deps.leaders.observeApplied(route.group, reply.applied, node)
    if (outcome.ok && 'observedExpiry' in outcome && outcome.observedExpiry !== undefined) {
      route.observedExpiry = mergeExpiries(route.observedExpiry, outcome.observedExpiry)
    }
    if (outcome.ok && outcome.kind === 'transact') this.#transacted(call, outcome)
    if (outcome.ok && outcome.kind === 'watch') {
      // Whoever was shown a change reads nothing older in his session.
      for (const { group, applied } of outcome.pages)
        this.#deps.leaders.observeApplied(group, applied, node)
    }
    if (call.operation.kind !== 'watch') {
      this.#deps.throttle.onAccepted(node, loadClassOf(call.operation))
    }
    if (needsLeader(call)) this.#deps.leaders.confirmLeader(route, node)
    this.#dispatch.complete(call, outcome, now)
  }

  #transacted({ route, plan = [] }: Call, { decision, groups }: Transacted): void {
    const { leaders } = this.#deps
    for (const { group, applied } of groups) {
      if (group !== route?.group) leaders.observeApplied(group, applied, undefined)
    }
    if (decision.type !== 'aborted' || decision.why !== 'ended') return
    // Perhaps because the basis of a part was too old to open the session there: the next attempt
    // asks for another.
    for (const { group } of plan)
      if (group !== route?.group) leaders.of(group).knownApplied = undefined
  }

  /** This copy was handed over and its fate is not known there: the same bytes will find out. */
  #leftOpen(answer: ReplyContext, now: number): void {
    const { call, route, node, reply } = answer
    probe('client: a node cannot tell what became of a write')
    if (isMutation(call)) call.inDoubt = true
    call.rejection = reply
    if (route.leader === node) this.#deps.leaders.invalidate(route, node)
    this.#dispatch.retryLater(call, now)
  }

  #linkDown(node: NodeId, now: number): void {
    const { requests, connections, leaders } = this.#deps
    connections.onLinkDown(node, now)
    for (const route of leaders.all()) if (route.leader === node) leaders.invalidate(route, node)
    for (const pending of requests.takeAll(node)) {
      if (pending.owner.type === 'fetch') this.#fetcher.retryLater(pending.owner, now)
      else this.#copyLost(pending.owner, pending, now)
    }
    this.#dispatch.sendAllWaiting(now)
  }

  #copyLost(call: Call, copy: SentRequest, now: number): void {
    const route = call.route as GroupRoute
    this.#dispatch.dropCopy(call, route, copy)
    probe('client: a link ends with calls on it')
    if (isMutation(call)) call.inDoubt = true
    if (call.state === 'sent' && call.copies.length === 0) this.#dispatch.send(call, route, now)
  }

  #cancel(id: number, now: number): void {
    const call = this.#dispatch.calls.get(id)
    if (call === undefined) return
    probe('client: a caller stops waiting')
    const failed = cancelFailure(call)
    for (const copy of call.copies) this.#deps.requests.cancel(copy)
    this.#dispatch.fail(call, failed, now)
  }
}

function isForMap(purpose: Call | Fetch): boolean {
  return purpose.type === 'fetch' && purpose.route === undefined
}
