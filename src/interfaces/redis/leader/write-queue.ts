import type { Cancel } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { type Answer, ONLY_IF_UNCHANGED } from '../../../base/protocol/evaluation/operations.ts'
import { CHUNKS_SINCE } from '../../../base/protocol/formats.ts'
import { type Result, readResult } from '../../../base/protocol/result.ts'
import { type Call, completed, type Outcome } from '../../../client/redis/call.ts'
import { KeyLayout } from '../../../client/redis/key-layout.ts'
import { callBytes, encodeOutcomes } from '../../../client/redis/messages.ts'
import { type ByteString, errorReply } from '../../../client/redis/reply.ts'
import {
  commandReply,
  leaderCommand,
  ok,
  type ReplyContent,
  readWhole,
  rejected
} from '../../../core/replication/commands.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import { transactionName } from '../../../core/state/row-keys.ts'
import { commandKeys } from '../engine/command.ts'
import { NO_CHANGES } from '../evaluation/draft.ts'
import { Evaluation, INTERNAL_ERROR, newSeed, type Step } from '../evaluation/evaluation.ts'
import { TOO_SLOW } from '../evaluation/inline-limit.ts'
import type { TimeSequence } from '../evaluation/time-sequence.ts'
import { excessText } from '../evaluation/write-limits.ts'
import { evaluateLong, type LongCallDeps, type LongResult } from '../long-calls/long-call.ts'
import { BATCH_CALLS_MAX, Batch, outcomesOf, roomOf, wantsLookups } from './batch.ts'
import { BlockedWrites } from './blocked-writes.ts'
import { LocalRows } from './local-rows.ts'
import { LongWriteRows } from './long-write.ts'
import type { Queued, WriteRequest } from './write-request.ts'

export interface WriteQueueDeps extends LongCallDeps {
  readonly host: { readonly isStopped: boolean }
}

/** A batch and the requests that it answers. `members` is keyed by request name. */
interface OpenBatch {
  readonly batch: Batch
  readonly members: Map<string, { readonly request: Queued; steps: readonly Step[][] }>
}

interface LongWrite {
  readonly request: Queued
  readonly rows: LongWriteRows
  /** Defined during the evaluation. */
  cancel: Cancel | undefined
}

/** What a batch logs. */
interface Effect {
  readonly changes: Omit<LongResult['changes'], 'bytes' | 'pages'>
  /** The state on which the changes are based, if that may not be the applied one. */
  readonly basis?: { readonly index: number; readonly counter: number }
  readonly answers: readonly Answer[]
  readonly requests: readonly Queued[]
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

/** Every replica checks the reads that a batch lists. The leader checks a longer list alone. */
const LISTED_READS_MAX = 1_024
const UNLISTED_ATTEMPTS_MAX = 4
/** A slow call need not run again for a reply of this size. Few such calls run at a time. */
const LONG_REPLY_BYTES = 1024 * 1024

const SEQ_REUSED = rejected('invalid_argument', 'the sequence number belongs to another command')

/**
 * Evaluates the Redis writes of one partition at its leader. All queued requests run as one batch,
 * whose changes become one `store-batch` command. Requests that arrive before that is applied form
 * the next batch. A blocked call is served in the batch that changes its key. A request's answer is
 * logged even if nothing changed. Otherwise a delayed duplicate could take effect after the caller
 * was told that nothing happened. A slow call runs in a worker, as a batch of its own.
 */
export class WriteQueue {
  readonly #replica: Replica
  readonly #deps: WriteQueueDeps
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
  #postponed: (() => void)[] | undefined
  #callsMax = BATCH_CALLS_MAX
  /** Whether a batch is scheduled, or proposed and not yet applied. */
  #isBusy = false
  /** The slow call, from the start of its evaluation until its batch has ended. */
  #long: LongWrite | undefined

  constructor(replica: Replica, deps: WriteQueueDeps, layout: KeyLayout, times: TimeSequence) {
    this.#replica = replica
    this.#blocked = new BlockedWrites(replica, deps)
    this.#times = times
    this.#deps = deps
    this.#layout = layout
  }

  get blockedCount(): number {
    return this.#blocked.size
  }

  get isLong(): boolean {
    return this.#long !== undefined
  }

  get isIdle(): boolean {
    return !this.#isBusy && this.#blocked.size === 0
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
      isSlow: false
    }
    if (waits && this.#blocked.renews(request)) return
    this.#queue.push(request)
    this.#schedule()
  }

  get isPostponing(): boolean {
    return this.#postponed !== undefined
  }

  /**
   * Holds back a non-Redis command while a batch is being retried, and calls `submit` afterwards.
   * Returns whether the command was held back.
   */
  postpones(submit: () => void): boolean {
    this.#postponed?.push(submit)
    return this.#postponed !== undefined
  }

  onChange(storedKey: ByteString): void {
    this.#long?.rows.onChange(storedKey)
    if (this.#blocked.markReady(storedKey)) this.#schedule()
  }

  tick(now: number): void {
    const long = this.#long
    if (long?.cancel !== undefined && (!this.#replica.mayServe || this.#replica.damage)) {
      long.cancel()
      this.#onLongResult(long, undefined)
    }
    this.#blocked.tick(now)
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
    const { host, slices, timers } = this.#deps
    const lastNumber = this.#received
    const run = (): void => this.#runBatch(lastNumber)
    const mayServe = !host.isStopped && this.#replica.mayServe && !this.#queue[0]?.isSlow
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
    if (this.#deps.host.isStopped) return
    if (!this.#replica.mayServe) this.#redirectAll()
    else if (this.#waitsForChunks()) return
    else if (this.#queue[0]?.isSlow ? this.#startLong() : this.#propose(this.#evaluate(lastNumber)))
      return
    this.#endBatch()
  }

  #waitsForChunks(): boolean {
    const resume = (): void => this.#endBatch()
    const responder = { respond: resume, isExpired: () => false }
    return this.#replica.chunkWaits.holds({ responder, resume })
  }

  #endBatch(): void {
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
    for (const propose of postponed ?? []) propose()
  }

  /** Adopts the layout of the first queued request. */
  #updateLayout(): void {
    const { placements } = this.#queue[0]?.program.settings ?? this.#layout
    if (placements !== this.#layout.placements) {
      this.#layout = new KeyLayout(placements, this.#layout.partitions)
    }
  }

  #evaluate(lastNumber: number): OpenBatch {
    this.#updateLayout()
    const { placements } = this.#layout
    const source = new LocalRows(this.#replica, false)
    const { inlineUnitsMax } = this.#deps
    const options = {
      source,
      layout: this.#layout,
      times: this.#times,
      isReadOnly: false,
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
  #mustRun({ id, responder }: Queued, now: number): boolean {
    if (responder.isExpired(now)) return false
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
  #startLong(): boolean {
    this.#updateLayout()
    const request = this.#queue.shift() as Queued
    if (!this.#mustRun(request, this.#deps.clock.monotonic())) return false
    probe('redis: a write runs in a worker')
    this.#blocked.endEarlierCopy(request)
    const { settings, runs, reservedBytes } = request.program
    const rows = new LongWriteRows(this.#replica, this.#layout)
    const long: LongWrite = { request, rows, cancel: undefined }
    const call = {
      call: runs[0]?.[0] as Call,
      settings,
      rows,
      timeout: { since: request.receivedAt, ms: request.timeoutMs },
      partitions: this.#layout.partitions,
      seed: newSeed(this.#deps.random),
      lastUs: this.#times.next(rows.time),
      roomBytes: Math.max(LONG_REPLY_BYTES, roomOf(reservedBytes?.[0])),
      readsMax: LISTED_READS_MAX,
      chunkRowsMax:
        this.#deps.clusterVersion() >= CHUNKS_SINCE ? this.#deps.chunkRowsMax : undefined,
      withLookups: wantsLookups(request.program),
      isResp3: undefined
    }
    this.#long = long
    long.cancel = evaluateLong(this.#deps, call, (result) => this.#onLongResult(long, result))
    return true
  }

  #onLongResult(long: LongWrite, result: LongResult | undefined): void {
    const { request, rows } = long
    long.cancel = undefined
    if (result === undefined || rows.hasChanged) this.#repeatLong(request)
    else if (request.waits && result.isWaiting) {
      request.isSlow = false
      this.#block(request, request.program.runs[0]?.[0] as Call)
      this.#endBatch()
    } else {
      const refusal = this.#refusal(result.changes, result.outcome.length)
      const fits = refusal === undefined
      const replies = fits ? result.outcome : encodeOutcomes([[refusal]])
      const changes = fits ? result.changes : NO_CHANGES
      const effect = { changes, answers: [answerOf(request, replies)], requests: [request] }
      if (fits && result.omitsReads) this.#storeUnlisted(long, effect)
      else this.#deps.timers.nextTurn(() => this.#store({ ...effect, basis: rows.basis }))
    }
  }

  #refusal({ pages, bytes }: LongResult['changes'], replyBytes: number): Outcome | undefined {
    const excess = excessText({ pages, bytes: bytes + replyBytes }, this.#deps.clusterVersion())
    return excess === undefined ? undefined : completed(errorReply(excess))
  }

  #repeatLong(request: Queued): void {
    this.#postponed ??= []
    this.#requeue([request])
    this.#endBatch()
  }

  /**
   * Stores a batch whose reads only this leader has checked, so no other command may come between
   * that check and the batch. An empty batch first waits for the commands that are under way.
   */
  #storeUnlisted(long: LongWrite, effect: Effect, attemptsLeft = UNLISTED_ATTEMPTS_MAX): void {
    this.#postponed ??= []
    this.#log({ changes: NO_CHANGES, answers: [], requests: [] }, () => {
      this.#deps.timers.soon(() => {
        if (attemptsLeft === 0 || !long.rows.isCurrent(effect.changes))
          return this.#repeatLong(long.request)
        const guarded = { ...effect, changes: { ...effect.changes, reads: [ONLY_IF_UNCHANGED] } }
        this.#log(guarded, (reply, result) => {
          if (result?.type === 'aborted') this.#storeUnlisted(long, effect, attemptsLeft - 1)
          else this.#onLogged(effect, reply, result)
        })
      })
    })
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
    const refusal = changes && this.#refusal(changes, batch.replyBytes)
    if (changes === undefined || refusal !== undefined) {
      if (batch.calls > 1) {
        this.#callsMax = Math.floor(batch.calls / 2)
        this.#requeue(requests)
        return false
      }
      const steps = [...members.values()].flatMap((member) => member.steps.flat())
      for (const step of steps) step.outcome = refusal ?? INTERNAL_ERROR
      changes = NO_CHANGES
    }
    this.#callsMax = Math.min(BATCH_CALLS_MAX, 2 * this.#callsMax)
    const answers = Array.from(members.values(), ({ request, steps }) =>
      answerOf(request, encodeOutcomes(outcomesOf(steps), wantsLookups(request.program)))
    )
    this.#store({ changes, answers, requests })
    return true
  }

  #store(effect: Effect): void {
    this.#log(effect, (reply, result) => this.#onLogged(effect, reply, result))
  }

  /** The result is undefined if the batch was rejected. */
  #log(effect: Effect, done: (reply: ReplyContent, result: Result | undefined) => void): void {
    const { reads, writes, written, chunked } = effect.changes
    const { applied, counter } = this.#replica.state
    const { answers, basis = { index: applied.index, counter } } = effect
    const revisions = written.map(({ revision }) => revision)
    const changes = chunked ?? ({ type: 'store-batch', reads, writes, revisions } as const)
    const respond = (reply: ReplyContent): void =>
      done(reply, reply.outcome === 'ok' ? readWhole(reply.body, readResult) : undefined)
    const command = leaderCommand({ ...changes, ...basis, answers })
    this.#replica.mutate(command, { respond, isExpired: () => false })
  }

  #onLogged({ answers, requests }: Effect, reply: ReplyContent, result: Result | undefined): void {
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

function answerOf({ id }: Queued, replies: Uint8Array): Answer {
  const { session, seq, ackedUpTo, knownApplied } = id
  return { session, seq, ackedUpTo, knownApplied, replies }
}
