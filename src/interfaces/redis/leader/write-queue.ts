import type { Timers } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { Answer } from '../../../base/protocol/evaluation/operations.ts'
import { readResult } from '../../../base/protocol/result.ts'
import { type Call, completed } from '../../../client/redis/call.ts'
import { KeyLayout } from '../../../client/redis/key-layout.ts'
import {
  type CommandId,
  callBytes,
  encodeOutcomes,
  POLL_MS,
  type Program
} from '../../../client/redis/messages.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import {
  commandReply,
  leaderCommand,
  ok,
  type ReplyContent,
  type Responder,
  readWhole,
  rejected
} from '../../../core/replication/commands.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { transactionName } from '../../../core/state/row-keys.ts'
import type { EvaluationDeps } from '../evaluation/call-runner.ts'
import type { Changes } from '../evaluation/draft.ts'
import {
  CHANGE_BYTES_MAX,
  Evaluation,
  type Step,
  uncommittableReply
} from '../evaluation/evaluation.ts'
import { BATCH_CALLS_MAX, Batch, outcomesOf } from './batch.ts'
import { LocalRows } from './local-rows.ts'
import { WaitLists } from './wait-lists.ts'

export interface WriteRequest {
  readonly id: CommandId
  readonly program: Program
  readonly responder: Responder
  /** Whether the request stays at the leader while its call blocks. */
  readonly waits: boolean
  /** When the call first blocked, on the Raft group's clock. Earlier calls are served first. */
  readonly since: number
}

interface Queued extends WriteRequest {
  /** Identifies the request. Retries have the same name. */
  readonly name: string
  readonly receivedAt: number
  /**
   * Whether the request gets a batch of its own. Set after a shared batch was rejected, to find the
   * request at fault.
   */
  isAlone: boolean
}

export interface WriteQueueDeps extends EvaluationDeps {
  readonly timers: Timers
  readonly host: { readonly isStopped: boolean }
}

/** A batch and the requests that it answers. `members` is keyed by request name. */
interface OpenBatch {
  readonly batch: Batch
  readonly members: Map<string, { readonly request: Queued; steps: readonly Step[][] }>
}

/**
 * Evaluating this many bytes of calls takes about a millisecond. The replies of the previous batch
 * are then sent first, so that their clients can work meanwhile. Before a smaller batch they wait,
 * and share a network write with its log entry.
 */
const LARGE_BACKLOG_BYTES = 8 * 1024
/**
 * While a session stores this much, its requests are answered without evaluating a call. The sender
 * then repeats the calls in a new request, which acknowledges the stored replies.
 */
const STORED_REPLY_BYTES_MAX = 1024 * 1024

const NO_CHANGES: Changes = { reads: [], writes: [], written: [], bytes: 0 }
const SEQ_REUSED = rejected('invalid_argument', 'the sequence number belongs to another command')

/**
 * Evaluates the Redis writes of one partition at its leader. All queued requests run as one batch,
 * whose changes become one `store-batch` command. Requests that arrive before that is applied form
 * the next batch. A blocked call is served in the batch that changes its key. A request's answer is
 * logged even if nothing changed. Otherwise a delayed duplicate could take effect after the caller
 * was told that nothing happened.
 */
export class WriteQueue {
  readonly #replica: Replica
  readonly #deps: WriteQueueDeps
  /** The key layout of the latest batch. All requests in a batch must assume the same layout. */
  #layout: KeyLayout
  #queue: Queued[] = []
  readonly #blocked = new WaitLists<Queued>()
  readonly #blockedByName = new Map<string, Queued>()
  /** The keys that have changed since their blocked calls were last tried. */
  readonly #readyKeys = new Set<ByteString>()
  /**
   * After a non-Redis write has invalidated a batch, further non-Redis writes wait here, so that
   * the retry of the batch cannot starve.
   */
  #postponed: (() => void)[] | undefined
  #callsMax = BATCH_CALLS_MAX
  /** Whether a batch is scheduled, or proposed and not yet applied. */
  #isBusy = false

  constructor(replica: Replica, deps: WriteQueueDeps, layout: KeyLayout) {
    this.#replica = replica
    this.#deps = deps
    this.#layout = layout
  }

  get blockedCount(): number {
    return this.#blocked.size
  }

  get isIdle(): boolean {
    return !this.#isBusy && this.#blocked.size === 0
  }

  submit({ id, program, responder, waits, since }: WriteRequest): void {
    const name = transactionName(id)
    const receivedAt = this.#deps.clock.monotonic()
    this.#queue.push({ id, program, responder, waits, since, name, receivedAt, isAlone: false })
    this.#schedule()
  }

  /**
   * Holds back a non-Redis command while a batch is being retried, and proposes it afterwards.
   * Returns whether the command was held back.
   */
  postpones(command: Uint8Array, responder: Responder): boolean {
    this.#postponed?.push(() => this.#replica.mutate(command, responder))
    return this.#postponed !== undefined
  }

  onChange(storedKey: ByteString): void {
    if (this.#markReady(storedKey)) this.#schedule()
  }

  tick(now: number): void {
    for (const request of this.#blocked.all()) {
      if (now - request.receivedAt >= POLL_MS || !this.#replica.mayServe) this.#endPoll(request)
    }
  }

  #schedule(): void {
    if (this.#isBusy) return
    if (this.#queue.length + this.#readyKeys.size === 0) {
      this.#resumePostponed()
      return
    }
    this.#isBusy = true
    this.#deps.timers.soon(() => this.#deps.slices.run(() => this.#runBatch()))
  }

  #runBatch(): void {
    if (this.#deps.host.isStopped) return
    if (!this.#replica.mayServe) this.#redirectAll()
    else if (this.#propose(this.#evaluate())) return
    this.#endBatch()
  }

  #endBatch(): void {
    this.#isBusy = false
    this.#schedule()
  }

  get #hasLargeBacklog(): boolean {
    let bytes = 0
    for (const { program } of this.#queue) {
      for (const calls of program.runs) for (const call of calls) bytes += callBytes(call)
      if (bytes >= LARGE_BACKLOG_BYTES) return true
    }
    return false
  }

  #redirectAll(): void {
    this.#readyKeys.clear()
    for (const { responder } of this.#queue.splice(0)) responder.respond(this.#replica.notLeader())
    for (const request of this.#blocked.all()) this.#endPoll(request)
  }

  #resumePostponed(): void {
    const postponed = this.#postponed
    this.#postponed = undefined
    for (const propose of postponed ?? []) propose()
  }

  #evaluate(): OpenBatch {
    const { placements } = this.#queue[0]?.program.settings ?? this.#layout
    if (placements !== this.#layout.placements) {
      this.#layout = new KeyLayout(placements, this.#layout.partitions)
    }
    const source = new LocalRows(this.#replica, false)
    const options = { source, layout: this.#layout, isReadOnly: false }
    const batch = new Batch(new Evaluation(this.#deps, options), this.#callsMax)
    const open: OpenBatch = { batch, members: new Map() }
    const queue = this.#queue.splice(0)
    const isAlone = queue[0]?.isAlone === true
    if (!isAlone) this.#serveBlocked(open)
    for (const request of queue) {
      const mayJoin = isAlone ? request === queue[0] : !request.isAlone && !batch.isFull
      const isCompatible =
        request.program.settings.placements === placements && !open.members.has(request.name)
      if (!mayJoin || !isCompatible) this.#queue.push(request)
      else if (this.#mustRun(request, open)) this.#runQueued(request, open)
    }
    return open
  }

  /**
   * Returns false if the request has expired or has already run. A request that has already run is
   * answered from its session.
   */
  #mustRun({ id, responder }: Queued, { batch }: OpenBatch): boolean {
    if (responder.isExpired(batch.evaluation.startedAt)) return false
    const { state } = this.#replica
    const stored = state.lookup(id.session, id.seq)
    if (stored === undefined) return true
    probe('redis: a retry is answered from the session')
    const { index } = state.applied
    if (stored.type === 'rejected') responder.respond(commandReply(index, stored))
    else if (stored.result.type !== 'evaluated') responder.respond(SEQ_REUSED)
    else responder.respond(ok(index, stored.result.replies))
    return false
  }

  #runQueued(request: Queued, open: OpenBatch): void {
    const earlierCopy = this.#blockedByName.get(request.name)
    if (earlierCopy !== undefined) this.#endPoll(earlierCopy)
    const { session, ackedUpTo } = request.id
    const mayDefer = request.program.reservedBytes !== undefined
    if (
      mayDefer &&
      this.#replica.state.storedReplyBytes(session, ackedUpTo) >= STORED_REPLY_BYTES_MAX
    ) {
      open.members.set(request.name, { request, steps: [] })
      return
    }
    const steps = open.batch.run(request.program, (step) => {
      this.#markChanged(step)
      if (!request.isAlone) this.#serveBlocked(open)
    })
    const first = steps[0]?.[0]
    if (request.waits && first?.outcome.type === 'waiting') this.#block(request, first.call)
    else open.members.set(request.name, { request, steps })
  }

  #markChanged({ changed }: Step): void {
    if (this.#blocked.size === 0) return
    for (const { database, key } of changed) this.#markReady(this.#layout.storedKey(database, key))
  }

  #markReady(storedKey: ByteString): boolean {
    const isAwaited = this.#blocked.of(storedKey).length > 0
    if (isAwaited) this.#readyKeys.add(storedKey)
    return isAwaited
  }

  #serveBlocked(open: OpenBatch): void {
    for (const storedKey of this.#readyKeys) {
      if (open.batch.isFull) return
      this.#serveKey(storedKey, open)
      this.#readyKeys.delete(storedKey)
    }
  }

  /**
   * Retries the calls blocked on the key until the batch is full. The rest are retried at their
   * next poll or at the key's next change, which may come from this batch.
   */
  #serveKey(storedKey: ByteString, open: OpenBatch): void {
    // If a retried call blocks again, so would the others that wait for the same type of value, so
    // skip them. Streams are exempt, because their readers wait for different entries.
    const emptyTypes = new Set<string | undefined>()
    for (const request of [...this.#blocked.of(storedKey)]) {
      const type = request.program.runs[0]?.[0]?.resumes?.type
      if (open.batch.isFull) return
      if (emptyTypes.has(type)) continue
      if (this.#serve(request, open)) this.#unblock(request)
      else if (type !== 'stream') emptyTypes.add(type)
    }
  }

  /** Returns false if the call still blocks. */
  #serve(request: Queued, open: OpenBatch): boolean {
    const { settings, runs } = request.program
    const database = runs[0]?.[0]?.database ?? 0
    if (settings.placements[database] !== this.#layout.placements[database]) {
      this.#queue.push(request)
      return true
    }
    if (!this.#mustRun(request, open)) return true
    const steps = open.batch.run(request.program, (step) => this.#markChanged(step))
    if (steps[0]?.[0]?.outcome.type === 'waiting') return false
    probe('redis: a blocked call is served')
    open.members.set(request.name, { request, steps })
    return true
  }

  #block(request: Queued, { database, resumes }: Call): void {
    const keys = resumes?.keys.map((key) => this.#layout.storedKey(database, key)) ?? []
    this.#blocked.add(request, keys)
    this.#blockedByName.set(request.name, request)
  }

  #unblock(request: Queued): void {
    this.#blocked.remove(request)
    this.#blockedByName.delete(request.name)
  }

  #endPoll(request: Queued): void {
    this.#unblock(request)
    request.responder.respond(this.#replica.mayServe ? ok(0) : this.#replica.notLeader())
  }

  /** Returns false if the batch was not proposed. */
  #propose({ batch, members }: OpenBatch): boolean {
    const requests = Array.from(members.values(), ({ request }) => request)
    if (requests.length === 0) return false
    let changes = batch.evaluation.finish()
    const bytes = changes && changes.bytes + batch.replyBytes
    if (changes === undefined || (bytes ?? 0) > CHANGE_BYTES_MAX) {
      if (batch.calls > 1) {
        this.#callsMax = Math.floor(batch.calls / 2)
        this.#requeue(requests)
        return false
      }
      const steps = [...members.values()].flatMap((member) => member.steps.flat())
      for (const step of steps) step.outcome = completed(uncommittableReply(bytes))
      changes = NO_CHANGES
    }
    this.#callsMax = Math.min(BATCH_CALLS_MAX, 2 * this.#callsMax)
    const answers = Array.from(members.values(), ({ request, steps }) => {
      const { session, seq, ackedUpTo, knownApplied } = request.id
      return { session, seq, ackedUpTo, knownApplied, replies: encodeOutcomes(outcomesOf(steps)) }
    })
    this.#store(changes, answers, requests)
    return true
  }

  #store({ reads, writes, written }: Changes, answers: Answer[], requests: Queued[]): void {
    const { applied, counter } = this.#replica.state
    const revisions = written.map(({ revision }) => revision)
    const batch = { index: applied.index, counter, reads, writes, revisions, answers }
    const respond = (reply: ReplyContent): void => {
      const result = reply.outcome === 'ok' ? readWhole(reply.body, readResult) : undefined
      if (result === undefined) this.#onFailed(requests, reply)
      else if (result.type === 'written') {
        for (const [at, { responder }] of requests.entries()) {
          responder.respond(ok(reply.applied, answers[at]?.replies))
        }
      } else {
        probe('redis: a batch is outdated when it is applied')
        this.#postponed ??= []
        this.#requeue(requests)
      }
      if (result?.type !== 'aborted') this.#resumePostponed()
      if (this.#hasLargeBacklog) this.#deps.timers.nextTurn(() => this.#endBatch())
      else this.#endBatch()
    }
    const command = leaderCommand({ type: 'store-batch', ...batch })
    this.#replica.mutate(command, { respond, isExpired: () => false })
  }

  /**
   * A single request can get a whole batch rejected, for example if its session has expired. The
   * requests of a rejected batch are therefore retried one at a time.
   */
  #onFailed(requests: readonly Queued[], reply: ReplyContent): void {
    if (requests.length > 1 && reply.outcome === 'rejected' && reply.code !== 'not_leader') {
      for (const request of requests) request.isAlone = true
      this.#requeue(requests)
    } else for (const { responder } of requests) responder.respond(reply)
  }

  /**
   * Puts requests back at the front of the queue. Blocked calls go first, so that they resume
   * waiting before the other calls run again.
   */
  #requeue(requests: readonly Queued[]): void {
    const sorted = requests.toSorted((a, b) => Number(b.waits) - Number(a.waits))
    this.#queue = [...sorted, ...this.#queue]
  }
}
