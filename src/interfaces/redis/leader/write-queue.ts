import { probe } from '../../../base/platform/code-probe.ts'
import type { Result } from '../../../base/protocol/commands/result.ts'
import type { KeyChange } from '../../../base/protocol/keys/record.ts'
import { toByteString } from '../../../client/redis/byte-string.ts'
import { type Call, completed } from '../../../client/redis/call.ts'
import { KeyLayout } from '../../../client/redis/key-layout.ts'
import { callBytes, encodeOutcomes } from '../../../client/redis/messages.ts'
import { type ByteString, errorReply } from '../../../client/redis/reply.ts'
import type { ReadView } from '../../../core/replication/partition/read-view.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { ok, type ReplyContent } from '../../../core/replication/replies.ts'
import { changedKey } from '../../../core/state/keys/keys.ts'
import { transactionName } from '../../../core/state/rows/row-keys.ts'
import { commandKeys } from '../engine/command.ts'
import { NO_CHANGES } from '../evaluation/draft.ts'
import { Evaluation, INTERNAL_ERROR, type Step } from '../evaluation/evaluation.ts'
import { TOO_SLOW } from '../evaluation/inline-limit.ts'
import type { TimeSequence } from '../evaluation/time-sequence.ts'
import { excessText } from '../evaluation/write-limits.ts'
import { BATCH_CALLS_MAX, Batch, outcomesOf, wantsLookups } from './batch.ts'
import {
  answerEarly,
  answerFromSession,
  answerOf,
  type Effect,
  logBatch,
  needsEarlyAnswer
} from './batch-log.ts'
import { BlockedWrites } from './blocked-writes.ts'
import type { PrefetchDeps } from './call-prefetcher.ts'
import { LocalRows } from './local-rows.ts'
import { LongWrite, type LongWriteEnd } from './long-write.ts'
import { endsWait, type PostponedWrite, type Queued, type WriteRequest } from './write-request.ts'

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

/**
 * Evaluates the Redis writes of one partition at its leader. All queued requests run as one batch,
 * whose changes become one `store-batch` command. Requests that arrive before that is applied form
 * the next batch. A blocked call is served in the batch that changes its key. A request's answer is
 * logged even if nothing changed. Otherwise a delayed duplicate could take effect after the caller
 * was told that nothing happened. A slow call runs in a worker, as a batch of its own.
 */
export class WriteQueue {
  readonly #replica: Replica
  readonly #deps: PrefetchDeps
  /** The key layout of the latest batch. All requests in a batch must assume the same layout. */
  #layout: KeyLayout
  #queue: Queued[] = []
  #received = 0
  readonly #blocked: BlockedWrites
  readonly #times: TimeSequence
  /**
   * After a non-Redis write has invalidated a batch, further non-Redis writes wait here, so that
   * the retry of the batch cannot starve.
   */
  #postponed: PostponedWrite[] | undefined
  #callsMax = BATCH_CALLS_MAX
  /** Whether a batch is scheduled, or proposed and not yet applied. */
  #isBusy = false
  /** The slow call, from the start of its evaluation until its batch has ended. */
  #long: LongWrite | undefined

  constructor(replica: Replica, deps: PrefetchDeps, layout: KeyLayout, times: TimeSequence) {
    this.#replica = replica
    this.#blocked = new BlockedWrites(replica, deps)
    this.#times = times
    this.#deps = deps
    this.#layout = layout
  }

  get blockedCount(): number {
    return this.#blocked.size
  }

  get isIdle(): boolean {
    return !this.#isBusy && this.#blocked.size === 0
  }

  /**
   * Whether requests wait for a long write or its chunks. They are parked meanwhile, so that they
   * leave the node's admission limits to the other partitions.
   */
  get isDelayed(): boolean {
    return this.#long !== undefined || (this.#replica.mayServe && !this.#replica.tryRead())
  }

  submit({ id, program, responder, waits, since, isLocal, timeoutMs }: WriteRequest): void {
    const request = {
      id,
      program,
      responder,
      waits,
      since,
      isLocal,
      timeoutMs,
      name: transactionName(id),
      number: ++this.#received,
      receivedAt: this.#deps.clock.monotonic(),
      isAlone: false,
      isSlow: false,
      longAttempts: 0
    }
    if (waits ? this.#blocked.renews(request) : this.#long?.takes(request)) return
    if (this.isDelayed) responder.park?.()
    this.#queue.push(request)
    this.#schedule()
  }

  /** See `LongWrite.awaitsCommit`. */
  get awaitsCommit(): boolean {
    return this.#long?.awaitsCommit ?? false
  }

  get isPostponing(): boolean {
    return this.#postponed !== undefined
  }

  /**
   * Holds back a non-Redis command while a batch is being retried, and calls `submit` afterwards.
   * Returns whether the command was held back.
   */
  postpones(write: PostponedWrite): boolean {
    this.#postponed?.push(write)
    return this.#postponed !== undefined
  }

  onChange(change: KeyChange): void {
    this.#long?.rows.onChange(change)
    if (this.#blocked.size > 0 && this.#blocked.markReady(toByteString(changedKey(change))))
      this.#schedule()
  }

  tick(now: number): void {
    this.#long?.tick(now)
    this.#long?.endIfWithdrawn(this.#queue, now)
    if (this.isDelayed) {
      for (const { responder } of this.#postponed ?? []) responder.park?.({ mustRun: true })
      for (const { responder } of this.#queue) responder.park?.()
      this.#answerBehind(now)
    }
    this.#blocked.tick(now)
  }

  /** Call before dropping the queue. */
  close(): void {
    this.#long?.close()
  }

  /** Keeps the requests behind a long write, or behind its chunks, from timing out. */
  #answerBehind(now: number): void {
    for (const request of this.#queue.splice(0)) {
      if (!this.#mustRun(request, now)) continue
      const isAllowed = this.#long?.allowsEarlyAnswer(request) ?? true
      if (isAllowed && (endsWait(request) || needsEarlyAnswer(request, now))) {
        this.#blocked.endEarlierCopy(request)
        answerEarly(this.#replica, request, [])
      } else this.#queue.push(request)
    }
  }

  #schedule(): void {
    if (this.#isBusy) return
    if (this.#queue.length === 0 && !this.#blocked.hasReadyKeys) {
      this.#resumePostponed()
      return
    }
    this.#isBusy = true
    this.#deps.timers.soon(() => this.#deps.slices.run(() => this.#beginBatch()))
  }

  #beginBatch(): void {
    const { nodeReplicas, slices, timers } = this.#deps
    const lastNumber = this.#received
    const run = (): void => this.#runBatch(lastNumber)
    const mayServe = !nodeReplicas.isStopped && this.#replica.mayServe && !this.#queue[0]?.isSlow
    const runSoon = (): void => timers.soon(() => slices.run(run))
    if (!mayServe || !this.#blocked.confirm(() => this.#namedKeys(), runSoon)) run()
  }

  /** The keys to which the queued calls may push, as far as their arguments show. */
  *#namedKeys(): Iterable<ByteString> {
    for (const { database, commands } of this.#queue.flatMap(({ program }) =>
      program.runs.flat()
    )) {
      for (const argv of commands) {
        const command = this.#deps.commands.find(argv[0])
        if (command?.isReadOnly !== false || command.spec.flags.includes('blocking')) continue
        for (const key of commandKeys(command.spec, argv))
          yield this.#layout.storedKey(database, key)
      }
    }
  }

  #runBatch(lastNumber: number): void {
    if (this.#deps.nodeReplicas.isStopped) return
    const view = this.#replica.tryRead()
    if (!this.#replica.mayServe || !this.#replica.hasState) this.#redirectAll()
    else if (view === undefined) return this.#awaitView()
    else if (this.#start(view, lastNumber)) return
    this.#endBatch()
  }

  /** Returns false if there is nothing to evaluate or to log. */
  #start(view: ReadView, lastNumber: number): boolean {
    if (this.#queue[0]?.isSlow) return this.#startLong(view)
    return this.#propose(this.#evaluate(view, lastNumber))
  }

  #awaitView(): void {
    const resume = (): void => this.#endBatch()
    this.#replica.awaitView({ responder: { respond: resume, isExpired: () => false }, resume })
  }

  #endBatch(): void {
    this.#long?.close()
    this.#long = undefined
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
    for (const { responder } of this.#queue.splice(0)) responder.respond(this.#replica.notLeader())
    this.#blocked.endAll()
  }

  #resumePostponed(): void {
    const postponed = this.#postponed
    this.#postponed = undefined
    for (const write of postponed ?? []) write.submit()
  }

  /** Adopts the layout of the first queued request. */
  #updateLayout(): void {
    const { placements } = this.#queue[0]?.program.settings ?? this.#layout
    if (placements !== this.#layout.placements) {
      this.#layout = new KeyLayout(placements, this.#layout.partitions)
    }
  }

  #evaluate(view: ReadView, lastNumber: number): OpenBatch {
    this.#updateLayout()
    const { placements } = this.#layout
    const source = new LocalRows(this.#replica, view, false)
    source.replacesLostValues = true
    const { inlineUnitsMax } = this.#deps
    const options = {
      source,
      layout: this.#layout,
      times: this.#times,
      isReadOnly: false,
      group: this.#replica.group,
      inlineUnitsMax
    }
    const batch = new Batch(new Evaluation(this.#deps, options), this.#callsMax)
    const open: OpenBatch = { batch, members: new Map() }
    const queue = this.#queue.splice(0)
    const isAlone = queue[0]?.isAlone === true
    if (!isAlone) this.#serveBlocked(open)
    for (const request of queue) {
      const mayJoin = isAlone ? request === queue[0] : !request.isAlone && !batch.isFull
      const isCompatible =
        request.program.settings.placements === placements && !open.members.has(request.name)
      if (!mayJoin || !isCompatible || request.isSlow || request.number > lastNumber)
        this.#queue.push(request)
      else if (this.#mustRun(request, batch.evaluation.startedAt)) this.#runQueued(request, open)
    }
    return open
  }

  /**
   * Returns false if the request has expired or has already run. A request that has already run is
   * answered from its session.
   */
  #mustRun(request: Queued, now: number): boolean {
    if (request.responder.isExpired(now)) return false
    if (!answerFromSession(this.#replica, request)) return true
    probe('redis: a retry is answered from the session')
    return false
  }

  #runQueued(request: Queued, open: OpenBatch): void {
    this.#blocked.endEarlierCopy(request)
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
    else this.#addMember(request, steps, open)
  }

  /**
   * A slow call runs in a worker only if it is the first of its request. Otherwise it is answered
   * as not evaluated, so that the sender puts it first.
   */
  #addMember(request: Queued, all: readonly Step[][], open: OpenBatch): void {
    if (all[0]?.[0]?.outcome === TOO_SLOW) {
      request.isSlow = true
      this.#queue.push(request)
      return
    }
    const steps = all.map((run) => (run.at(-1)?.outcome === TOO_SLOW ? run.slice(0, -1) : run))
    open.members.set(request.name, { request, steps })
  }

  /** Returns false if the request need not run. */
  #startLong(view: ReadView): boolean {
    this.#updateLayout()
    const request = this.#queue.shift() as Queued
    if (!this.#mustRun(request, this.#deps.clock.monotonic())) return false
    this.#blocked.endEarlierCopy(request)
    const owner = {
      replica: this.#replica,
      layout: this.#layout,
      times: this.#times,
      postponeOthers: () => this.#postponeOthers(),
      onEnded: (end: LongWriteEnd) => this.#onLongEnded(end)
    }
    this.#long = new LongWrite(this.#deps, owner, view, request)
    return true
  }

  #onLongEnded(end: LongWriteEnd): void {
    if (end.type === 'logged') return this.#onLogged(end.effect, end.reply, end.result)
    if (end.type === 'outdated') {
      this.#postponeOthers()
      this.#requeue([end.request])
    } else if (end.type === 'blocked') {
      const { request } = end
      request.isSlow = false
      request.longAttempts = 0
      this.#block(request, request.program.runs[0]?.[0] as Call)
    }
    this.#endBatch()
  }

  #postponeOthers(): void {
    this.#postponed ??= []
  }

  #markChanged({ changed }: Step): void {
    if (this.#blocked.size === 0) return
    for (const { database, key } of changed)
      this.#blocked.markReady(this.#layout.storedKey(database, key))
  }

  #serveBlocked(open: OpenBatch): void {
    if (this.#blocked.hasReadyKeys)
      this.#blocked.serveReady(open.batch, (request) => this.#serve(request, open))
  }

  /** Returns false if the call still blocks. */
  #serve(request: Queued, open: OpenBatch): boolean {
    const { settings, runs } = request.program
    const database = runs[0]?.[0]?.database ?? 0
    if (settings.placements[database] !== this.#layout.placements[database]) {
      this.#queue.push(request)
      return true
    }
    if (!this.#mustRun(request, open.batch.evaluation.startedAt)) return true
    const steps = open.batch.run(request.program, (step) => this.#markChanged(step))
    if (steps[0]?.[0]?.outcome.type === 'waiting') return false
    probe('redis: a blocked call is served')
    this.#addMember(request, steps, open)
    return true
  }

  #block(request: Queued, { database, resumes }: Call): void {
    const keys = resumes?.keys.map((key) => this.#layout.storedKey(database, key)) ?? []
    this.#blocked.add(request, keys)
  }

  /** Returns false if the batch was not proposed. */
  #propose({ batch, members }: OpenBatch): boolean {
    const requests = Array.from(members.values(), ({ request }) => request)
    if (requests.length === 0) return false
    let changes = batch.evaluation.finish()
    const excess = changes && excessText(changes.bytes + batch.replyBytes)
    if (changes === undefined || excess !== undefined) {
      if (batch.calls > 1) {
        this.#callsMax = Math.floor(batch.calls / 2)
        this.#requeue(requests)
        return false
      }
      const steps = [...members.values()].flatMap((member) => member.steps.flat())
      const refusal = excess === undefined ? INTERNAL_ERROR : completed(errorReply(excess))
      for (const step of steps) step.outcome = refusal
      changes = NO_CHANGES
    }
    this.#callsMax = Math.min(BATCH_CALLS_MAX, 2 * this.#callsMax)
    const answers = Array.from(members.values(), ({ request, steps }) =>
      answerOf(request, encodeOutcomes(outcomesOf(steps), wantsLookups(request.program)))
    )
    const effect = { changes, answers, requests, isLarge: batch.hasLargeCalls }
    logBatch(this.#replica, effect, (reply, result) => this.#onLogged(effect, reply, result))
    return true
  }

  #onLogged({ answers, requests }: Effect, reply: ReplyContent, result: Result | undefined): void {
    if (result === undefined) this.#onFailed(requests, reply)
    else if (result.type === 'written') {
      for (const [at, { responder }] of requests.entries()) {
        responder.respond(ok(reply.applied, answers[at]?.replies))
      }
    } else {
      probe('redis: a batch is outdated when it is applied')
      this.#postponeOthers()
      this.#requeue(requests)
    }
    if (result?.type !== 'aborted') this.#resumePostponed()
    if (this.#hasLargeBacklog) this.#deps.timers.nextTurn(() => this.#endBatch())
    else this.#endBatch()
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
