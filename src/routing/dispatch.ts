import { assert } from '../platform/assert.ts'
import { sometimes } from '../platform/code-probe.ts'
import { encodeCommand } from '../protocol/command.ts'
import { CODES, type Failure, failure } from '../protocol/errors.ts'
import { type NodeId, type SessionId, SYSTEM_GROUP } from '../protocol/ids.ts'
import { TIMEOUT_MS_MAX } from '../protocol/limits.ts'
import type { Reply } from '../protocol/request.ts'
import {
  type Call,
  consistencyOf,
  doubtful,
  floorOf,
  isMutation,
  loadOf,
  mayApply,
  needsLeader,
  type Pending,
  type Route,
  refused,
  shedHere
} from './call.ts'
import type { Errands, Parts } from './map-refresh.ts'
import type { Target, Targets } from './replica-selection.ts'
import { transactionOf } from './reply.ts'
import { backOff, verdict } from './retry.ts'
import { Session } from './session.ts'
import type { CallOperation, CallOutcome } from './types.ts'

/** As what a call travels. */
const KINDS = {
  get: 'get',
  scan: 'scan',
  mutate: 'mutate',
  transact: 'mutate',
  forward: 'mutate',
  outcome: 'outcome',
  lock: 'mutate',
  'lock-view': 'lock',
  'await-grant': 'await-grant',
  watch: 'watch',
  position: 'position',
  prospect: 'prospect'
} as const

/**
 * A session that is left behind keeps its last results in the groups it was used in, for a million
 * entries and ten minutes: not many may be.
 */
const RETIRE_EVERY_MS = 60_000

/** With less of its time left a call is not sent any more: what became of it would be unknown. */
const LEFT_SHARE_MIN = 1 / 4
const LATE_IN_LINE = failure(
  'overloaded',
  `it waited too long for others to end. ${CODES.overloaded.advice}`
)

/** Moves calls from waiting to sent to resting to their end, and numbers the mutations. */
export class Dispatch {
  /** Those without an answer, by id. */
  readonly calls = new Map<number, Call>()
  /** Of them, those that wait until others have ended, in the order they came. */
  readonly #line = new Set<Call>()
  /** Of those that queue, how many were let in and have no answer. */
  #inside = 0
  readonly #parts: Parts
  readonly #errands: Errands
  readonly #targets: Targets
  readonly #unrouted = new Set<Call>()
  #session: Session
  /** When a session may be left behind again. */
  #retireFrom = Number.NEGATIVE_INFINITY

  constructor(parts: Parts, errands: Errands, targets: Targets) {
    this.#parts = parts
    this.#errands = errands
    this.#targets = targets
    this.#session = new Session(parts.random)
  }

  /** Of mutations first sent now. */
  get session(): SessionId {
    return this.#session.id
  }

  /**
   * Begins a call, at once if fewer than `insideMax` are under way: more would only wait at the
   * nodes. Steps of transactions and locks do not queue: whoever is under way may wait for them.
   */
  enter(call: Call, insideMax: number, now: number): void {
    this.calls.set(call.id, call)
    if (call.queues && this.#inside >= insideMax) {
      sometimes('client: a call waits until others have ended')
      this.#line.add(call)
      this.#parts.agenda.set(call, call.deadline)
      return
    }
    this.#letIn(call, now)
  }

  /** Calls without an answer that did not queue. */
  get unqueued(): number {
    return this.calls.size - this.#line.size - this.#inside
  }

  /** Whether some wait in line. */
  get hasLine(): boolean {
    return this.#line.size > 0
  }

  /** Those who wait in line, as far as there is room. */
  enterMore(insideMax: number, now: number): void {
    // Asked at each step: to begin with a set costs as much as was taken from its front.
    if (this.#inside >= insideMax || this.#line.size === 0) return
    for (const call of this.#line) {
      if (call.deadline - now < call.timeoutMs * LEFT_SHARE_MIN) {
        this.fail(call, LATE_IN_LINE, now)
        continue
      }
      this.#line.delete(call)
      this.#letIn(call, now)
      if (this.#inside >= insideMax) return
    }
  }

  #letIn(call: Call, now: number): void {
    if (call.queues) this.#inside++
    this.route(call, now)
  }

  /** Finds the group of a call; without a map it waits for one. */
  route(call: Call, now: number): void {
    const { map } = this.#parts.routes
    if (map === undefined) {
      this.#unrouted.add(call)
      this.#errands.wantMap(now)
      this.#parts.agenda.set(call, call.deadline)
      return
    }
    call.route = this.#parts.routes.routeOf(call, map)
    this.wait(call, call.route, now)
  }

  /** Sends the call as soon as there is a way. */
  wait(call: Call, route: Route, now: number): void {
    call.state = 'waiting'
    call.impatientAt = now + call.patienceMs
    route.waiting.add(call)
    this.schedule(call)
    this.#try(call, route, now)
  }

  /** Sends the call again after a wait. */
  rest(call: Call, now: number, waitMs = 0): void {
    call.state = 'resting'
    call.route?.waiting.delete(call)
    call.resumeAt = now + Math.max(waitMs, backOff(call.attempt++, this.#parts.random))
    this.schedule(call)
  }

  /** Sets the alarm of a call by its state. */
  schedule(call: Call): void {
    const at = call.state === 'resting' ? call.resumeAt : call.impatientAt
    this.#parts.agenda.set(call, Math.min(call.deadline, at))
  }

  pumpAll(now: number): void {
    for (const route of this.#parts.routes.all()) this.pump(route, now)
  }

  /** Something changed on the way to this group: whoever waits may go. */
  pump(route: Route, now: number): void {
    for (const call of route.waiting) this.#try(call, route, now)
    if (route.basis === undefined) return
    for (const call of route.unencoded) {
      route.unencoded.delete(call)
      if (call.state === 'waiting') this.#try(call, call.route as Route, now)
    }
  }

  /** Whether a basis is known of each group that a mutation is for; asks for those that lack. */
  #hasBases(call: Call, route: Route, now: number): boolean {
    if (call.plan === undefined) {
      if (route.basis === undefined) this.#errands.wantBasis(route, now)
      return route.basis !== undefined
    }
    let lacking = 0
    for (const { group } of call.plan) {
      const part = this.#parts.routes.of(group)
      if (part.basis !== undefined) continue
      lacking++
      part.unencoded.add(call)
      this.#errands.wantBasis(part, now)
    }
    return lacking === 0
  }

  #try(call: Call, route: Route, now: number): void {
    if (call.body === undefined && !this.#hasBases(call, route, now)) return
    const target = this.#targets.next(call, route, now)
    if (target === undefined) return
    if (target === 'lost') {
      // Its end says why, as soon as that is certain.
      if (this.#parts.peers.isRejected) return
      this.fail(call, failure('unavailable', 'there is no link to the node that was asked'), now)
      return
    }
    const waitMs = this.#shedMs(call, target.node, now)
    if (waitMs === 0) {
      this.copy(call, target, now)
      return
    }
    call.refusal = shedHere(waitMs)
    if (call.queues) this.rest(call, now, waitMs)
    else this.fail(call, refused(call, call.refusal), now)
  }

  /** See ClientMachine.shedMs. */
  shedMs(kind: CallOperation['kind'], key: Uint8Array, now: number): number {
    const { routes, throttle } = this.#parts
    const leader = routes.leaderFor(key)
    return leader === undefined ? 0 : throttle.waitMs(leader, loadOf({ kind }), now)
  }

  /** What may have happened already has to be found out, and a node must always get its place. */
  #shedMs(call: Call, node: NodeId, now: number): number {
    if (call.admitted || call.inDoubt || call.copies.length > 0) return 0
    if (call.route?.group === SYSTEM_GROUP) return 0
    return this.#parts.throttle.waitMs(node, loadOf(call.operation), now)
  }

  /** Sends one copy. */
  copy(call: Call, target: Target, now: number): void {
    const { outbox, peers, routes } = this.#parts
    const route = call.route as Route
    const { operation } = call
    const consistency = consistencyOf(operation)
    call.body ??= this.#encode(call, route)
    const left = Math.min(TIMEOUT_MS_MAX, Math.max(1, Math.ceil(call.deadline - now)))
    const request = {
      kind: KINDS[operation.kind],
      clusterId: routes.map?.clusterId ?? '',
      group: route.group,
      epoch: routes.epoch,
      timeoutMs: left,
      consistency,
      minApplied: consistency === 'session' ? floorOf(operation, route).applied : 0,
      principal: call.principal,
      trace: call.trace,
      body: call.body
    }
    const { node } = target
    const copy = outbox.send({ node, link: peers.linkTo(node, now), now }, request, call)
    call.copies.push(copy)
    if (target.probing) route.probe = copy
    route.waiting.delete(call)
    call.state = 'sent'
    call.impatientAt = now + call.patienceMs
    this.schedule(call)
  }

  /** The one encoding of a mutation: all its copies are these bytes. */
  #encode(call: Call, route: Route): Uint8Array {
    const { operation, plan } = call
    const ticket = this.#session.draw(plan?.map(({ group }) => group) ?? [route.group])
    call.ticket = ticket
    const basisOf = ({ group, basis = 0 }: Route): number =>
      ticket.session.basis(ticket, group, basis)
    const numbers = { session: ticket.session.id, seq: ticket.seq, ackedUpTo: ticket.ackedUpTo }
    if (operation.kind === 'mutate' || operation.kind === 'lock') {
      return encodeCommand({ ...numbers, basis: basisOf(route), operation: operation.operation })
    }
    assert(operation.kind === 'transact' && plan !== undefined, `${operation.kind} has no number`)
    const parts = plan.map(({ group, checks, writes }) => {
      return { group, basis: basisOf(this.#parts.routes.of(group)), checks, writes }
    })
    const { inOrder, keyed } = operation
    const basis = parts[0]?.basis ?? 0
    const once = keyed === undefined ? {} : { keyed }
    const transact = { type: 'transact', inOrder, parts, ...once } as const
    return encodeCommand({ ...numbers, basis, operation: transact })
  }

  /** Calls without a group get one, and every way is looked at again. */
  mapCame(now: number): void {
    for (const call of this.#unrouted) {
      this.#unrouted.delete(call)
      this.route(call, now)
    }
    this.pumpAll(now)
  }

  /** `copy` was answered, or never will be. */
  dropCopy(call: Call, route: Route, copy: Pending): void {
    call.copies = call.copies.filter((other) => other !== copy)
    if (route.probe === copy) route.probe = undefined
  }

  /**
   * The group does not know the session and the basis is too old to open it. If surely no copy was
   * applied, the call starts over under another number; the old one is never sent again.
   */
  renumber(call: Call, now: number): void {
    // Groups not used for as long would refuse next: their bases are as old.
    for (const route of this.#parts.routes.all()) route.basis = undefined
    if (call.copies.length > 0) {
      this.schedule(call)
      return
    }
    if (mayApply(call)) {
      this.fail(call, doubtful('the session ended before an answer came'), now)
      return
    }
    const { ticket } = call
    ticket?.session.end(ticket)
    if (ticket?.session === this.#session) this.#session = new Session(this.#parts.random)
    call.ticket = undefined
    call.body = undefined
    this.rest(call, now)
  }

  fail(call: Call, failed: Failure, now: number): void {
    const id = failed.outcome === 'unknown' ? transactionOf(call) : undefined
    this.complete(call, { ok: false, failure: failed, ...(id === undefined ? {} : { id }) }, now)
  }

  /** The one end of every call. */
  complete(call: Call, outcome: CallOutcome, now: number): void {
    const { agenda, outbox } = this.#parts
    const { route } = call
    this.calls.delete(call.id)
    const wasInside = call.queues && !this.#line.delete(call)
    if (wasInside) this.#inside--
    this.#unrouted.delete(call)
    for (const { group } of call.plan ?? []) this.#parts.routes.of(group).unencoded.delete(call)
    agenda.remove(call)
    for (const copy of call.copies) outbox.forget(copy)
    this.#leave(call, outcome, now)
    outbox.emit({ type: 'complete', call: call.id, outcome })
    if (route === undefined) return
    route.waiting.delete(call)
    if (route.probe?.purpose !== call) return
    route.probe = undefined
    this.pump(route, now)
  }

  /**
   * Nobody waits for the number of `call` any more. Of a transaction whose outcome nobody knows it
   * stays open, and with it what the anchor remembers: it can be asked for until the session, which
   * gets no more numbers, is forgotten for want of use.
   */
  #leave({ operation, ticket }: Call, outcome: CallOutcome, now: number): void {
    if (ticket === undefined) return
    const { session } = ticket
    const isOpen = !outcome.ok && outcome.failure.outcome === 'unknown'
    if (isOpen && operation.kind === 'transact') {
      if (session !== this.#session) return
      if (now >= this.#retireFrom) {
        this.#retireFrom = now + RETIRE_EVERY_MS
        this.#session = new Session(this.#parts.random)
        return
      }
    }
    session.end(ticket)
  }
}

const NOBODY: readonly NodeId[] = []

/** To one copy of a call. */
export interface Answer {
  readonly call: Call
  readonly route: Route
  readonly node: NodeId
  readonly reply: Reply
}

/** What becomes of a call one copy of which surely did nothing. */
export class Refusals {
  readonly #parts: Parts
  readonly #errands: Errands
  readonly #targets: Targets
  readonly #dispatch: Dispatch

  constructor(parts: Parts, errands: Errands, targets: Targets, dispatch: Dispatch) {
    this.#parts = parts
    this.#errands = errands
    this.#targets = targets
    this.#dispatch = dispatch
  }

  /** `answer` is a refusal. */
  act(answer: Answer, now: number): void {
    const { call, reply } = answer
    call.refusal = reply
    if (call.operation.kind === 'watch' && reply.code !== 'wrong_epoch') {
      // Its caller knows who else may tell.
      const { code, message } = reply
      const failed = code === 'invalid_argument' ? refused(call, reply) : undefined
      this.#dispatch.fail(call, failed ?? failure('unavailable', `${code}: ${message}`), now)
      return
    }
    switch (verdict(reply.code)) {
      case 'elsewhere':
        this.#elsewhere(answer, now)
        return
      case 'refresh':
        sometimes('client: its map is too old')
        this.#errands.wantMap(now)
        this.#dispatch.rest(call, now)
        return
      case 'later':
        this.#dispatch.rest(call, now)
        return
      case 'shed':
        this.#shed(answer, now)
        return
      case 'told':
        // A copy in doubt may have been applied: only an answer can say so.
        if (mayApply(call) || call.copies.length > 0) this.#dispatch.rest(call, now, reply.waitMs)
        else this.#dispatch.fail(call, refused(call, reply), now)
        return
      case 'renumber':
        // Its number is somebody else's, who alone may draw another.
        if (call.operation.kind === 'forward') {
          this.#stop(call, reply, now)
          return
        }
        sometimes('client: a command needs another number')
        this.#dispatch.renumber(call, now)
        return
      default:
        this.#stop(call, reply, now)
    }
  }

  /** Another copy may still be answered, and only that answer tells what happened. */
  #stop(call: Call, reply: Reply, now: number): void {
    if (isMutation(call) && call.copies.length > 0) {
      sometimes('client: one copy is refused and another is out')
      this.#dispatch.schedule(call)
    } else this.#dispatch.fail(call, refused(call, reply), now)
  }

  #elsewhere(answer: Answer, now: number): void {
    const { call, route, node, reply } = answer
    const { routes } = this.#parts
    if (needsLeader(call)) routes.refusedBy(route, reply, node, now)
    else if (route.leader === undefined && reply.leader !== '') routes.lead(route, reply.leader)
    if (route.leader === undefined) this.#errands.wantMap(now)
    if (!needsLeader(call)) {
      call.refusers = [...call.refusers, node]
      if (call.copies.length === 0 && !this.#targets.hasReplica(call, route, now)) {
        sometimes('client: no replica is as far as its session')
        call.refusers = NOBODY
        this.#dispatch.rest(call, now)
        return
      }
    }
    call.attempt++
    this.#dispatch.wait(call, route, now)
  }

  /**
   * A call that queues is sent again after a wait, until its deadline. Of others more tries would
   * only be more load: the caller gets the refusal at once, and decides.
   */
  #shed({ call, route, node, reply }: Answer, now: number): void {
    // A replica that was asked tells its index, and speaks for its group alone.
    const load = loadOf(call.operation)
    if (reply.applied === 0) this.#parts.throttle.refused(node, load, reply.waitMs, now)
    if (mayApply(call) || call.copies.length > 0) {
      this.#dispatch.rest(call, now, reply.waitMs)
      return
    }
    if (!needsLeader(call)) {
      call.refusers = [...call.refusers, node]
      if (this.#targets.hasReplica(call, route, now)) {
        this.#dispatch.wait(call, route, now)
        return
      }
    }
    // Whether that one leads was not even looked at: the next call asks another.
    if (route.leader === undefined) this.#parts.routes.lost(route, node)
    if (call.queues) {
      call.refusers = NOBODY
      sometimes('client: a call that queues comes back after a refusal')
      this.#dispatch.rest(call, now, reply.waitMs)
    } else this.#dispatch.fail(call, refused(call, reply), now)
  }
}
