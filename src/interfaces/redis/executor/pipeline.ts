import { spawn } from '../../../base/platform/coroutine.ts'
import { GUARANTEED_BYTES, type Reservation } from '../../../base/platform/output-budget.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import {
  type Call,
  type Message,
  newCall,
  type Outcome,
  UNRESERVED_BYTES
} from '../../../client/redis/call.ts'
import { channelName, type RedisKey } from '../../../client/redis/key-layout.ts'
import { outcomeBytes } from '../../../client/redis/messages.ts'
import {
  type Argv,
  type ByteString,
  errorReply,
  OK,
  type Reply,
  ReplyError
} from '../../../client/redis/reply.ts'
import { hasValidArity } from '../engine/command.ts'
import { CHANGE_BYTES_MAX } from '../evaluation/write-limits.ts'
import type { OnReply, OnUnblocked, RedisSession, ReplyFlow } from './api.ts'
import { publishAndCount } from './broadcast.ts'
import type { ExecutorDeps } from './deps.ts'
import { DistributedCall } from './distributed-call.ts'
import { NODE_COMMANDS } from './node-commands.ts'
import { failureReply, REQUEST_BYTES_TARGET, type Run } from './partition-client.ts'
import { submitRun } from './plain-calls.ts'
import type { OnAttempted, Pop } from './pops/pop.ts'
import type { PopQueues } from './pops/pop-queues.ts'
import { fetchKeys, type KeyFetch } from './remote-rows.ts'
import { Task, type TaskOwner } from './task.ts'

const WINDOW_MAX = 1_024
/** While a round has more calls in flight, later calls gather, so that more share a log entry. */
const JOINED_CALLS_MAX = 16
/**
 * A call whose rows did not fit waits for this much more, because it may not have seen them all.
 */
const DISTRIBUTED_GROWTH = 1.5
/** The least that is reserved for large replies to writes: as much as a leader answers at once. */
const WRITE_BYTES_EXPECTED = 1024 * 1024
/** The revision recorded for a failed `WATCH`. It matches no key, so the transaction fails too. */
const UNKNOWN_REVISION = Number.MAX_SAFE_INTEGER

interface Watch extends RedisKey {
  revision: number
  applied: number
}

class TaskRun implements Run {
  readonly group: GroupId
  readonly calls: Call[]
  isReadOnly: boolean
  bytes: number
  reservedBytes = 0
  readonly #pipeline: Pipeline
  readonly #tasks: Task[]

  constructor(pipeline: Pipeline, group: GroupId, first: Task) {
    this.#pipeline = pipeline
    this.group = group
    // Most runs have one call, and the first `push` to an array allocates room for 17.
    this.#tasks = [first]
    this.calls = [first.call]
    this.isReadOnly = first.isReadOnly
    this.bytes = first.bytes
  }

  get isAbandoned(): boolean {
    return this.#pipeline.isClosed
  }

  /** Reads of large keys do not share a run with writes, because that could not be repeated. */
  accepts(task: Task): boolean {
    if (task.isReadOnly === this.isReadOnly) return true
    return !this.#pipeline.deps.client.hasLargeKey(task.isReadOnly ? [task.call] : this.calls)
  }

  add(task: Task): void {
    this.#tasks.push(task)
    this.calls.push(task.call)
    this.isReadOnly &&= task.isReadOnly
    this.bytes += task.bytes
  }

  onOutcomes(outcomes: readonly Outcome[]): void {
    this.#pipeline.onOutcomes(this.#tasks, outcomes, this.isReadOnly)
  }
}

/**
 * Runs the calls of one connection in order, in rounds. A round sends consecutive calls for one
 * partition together, and ends when each has a reply or needs a retry.
 *
 * In a database that is spread over partitions, consecutive calls rarely share a partition. There,
 * simple commands (see `#isSimple`) run in a concurrent round, and are ordered only within each
 * partition. Later simple commands join that round as soon as their partition has none in flight.
 */
export class Pipeline implements RedisSession, TaskOwner {
  principal = ''
  afterSerial = 0
  onBlocked: (() => void) | undefined
  flow: ReplyFlow | undefined
  protocol: RedisSession['protocol']
  runLocally: RedisSession['runLocally']
  readonly deps: ExecutorDeps
  readonly isQuiet: boolean
  /** The tasks from `#head` on have not been answered. */
  #tasks: Task[] = []
  #head = 0
  #watched = new Map<string, Watch>()
  /** The number of unfinished attempts in this round. */
  #attempts = 0
  #isScheduled = false
  /** Whether calls may join this round. That ends when one of its calls needs a retry. */
  #isConcurrent = false
  /**
   * The maximum number of calls per round. It shrinks when a round leaves calls unanswered, so that
   * fewer calls have to be resent.
   */
  #window = WINDOW_MAX
  #answeredInRound = 0
  #sentInRound = 0
  #isPaused = false
  /** Whether `flow` has refused replies in this round. */
  #wasRefused = false
  /** Above 0 after large replies to writes. The next run then starts with this reservation. */
  #expectedBytes = 0
  #reservation: Reservation | undefined
  #isClosed = false
  readonly #pops: PopQueues
  readonly #schedule: (pipeline: Pipeline) => void

  /** `schedule` must call `advance` once the current input has been handled. */
  constructor(
    deps: ExecutorDeps,
    pops: PopQueues,
    schedule: (pipeline: Pipeline) => void,
    isQuiet: boolean
  ) {
    this.deps = deps
    this.#pops = pops
    this.#schedule = schedule
    this.isQuiet = isQuiet
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  get watchedKeyCount(): number {
    return this.#watched.size
  }

  get isWaiting(): boolean {
    return this.#tasks[this.#head]?.isWaiting ?? false
  }

  get isBlocked(): boolean {
    return this.#tasks[this.#head]?.isBlocked ?? false
  }

  run(database: number, argv: Argv, done: OnReply): void {
    const task = this.#enqueue(newCall(database, [argv], this.principal), done)
    const command = this.deps.commands.find(argv[0])
    if (command?.type !== 'context' || !hasValidArity(command.spec, argv)) return
    if (command.spec.group === 'pubsub') {
      const denial = this.deps.denial(this.principal, 'write', channelName(argv[1] ?? ''))
      if (denial !== undefined) task.reply = errorReply(denial)
    }
    const nodeCommand = NODE_COMMANDS.get(command.spec.name)
    if (nodeCommand)
      task.action = (onReply) =>
        spawn(nodeCommand(this.deps, { ...task.call, waiter: task }, argv), onReply)
  }

  exec(database: number, commands: readonly Argv[], done: OnReply): void {
    const watched = [...this.#watched.values()]
    this.unwatch()
    this.#enqueue({ ...newCall(database, commands, this.principal), watched }, done)
  }

  watch(database: number, keys: readonly ByteString[], done: OnReply): void {
    const added: Watch[] = []
    for (const key of keys) {
      if (this.#watched.has(`${database} ${key}`)) continue
      const watch = { database, key, revision: UNKNOWN_REVISION, applied: 0 }
      this.#watched.set(`${database} ${key}`, watch)
      added.push(watch)
    }
    const task = this.#enqueue(newCall(database, [['watch', ...keys]], this.principal), done)
    task.action = (onReply) => this.#readRevisions(added, onReply)
  }

  unwatch(): void {
    this.#watched.clear()
  }

  unblock(reply?: Reply, done?: OnUnblocked): boolean {
    const task = this.#tasks.find(({ mayBlock }) => mayBlock)
    if (task === undefined) return false
    this.deps.context.timers.soon(() => task.unblock(reply, done))
    return true
  }

  close(): void {
    this.#isClosed = true
    for (const task of this.#tasks.splice(0)) task.abandon()
  }

  resume(): void {
    if (!this.#isPaused || this.flow?.isPaused) return
    this.#isPaused = false
    this.#scheduleAdvance()
  }

  /**
   * Passes outcomes to their tasks. If they are reads that `flow` refuses, all of them are dropped
   * and run again, so that a later read cannot return an older state than an earlier one.
   */
  onOutcomes(tasks: readonly Task[], outcomes: readonly Outcome[], isReadOnly: boolean): void {
    let bytes = 0
    let last: Task | undefined
    for (let at = 0; at < outcomes.length; at++) {
      const outcome = outcomes[at]
      if (outcome?.type === 'large-reply') this.#expect(outcome.bytes)
      if (outcome?.type === 'running' && this.#reservation) this.#expect(this.#reservation.bytes)
      if (outcome?.type !== 'completed') continue
      bytes += outcomeBytes(outcome)
      last = tasks[at]
    }
    if (this.#reservation !== undefined && bytes > UNRESERVED_BYTES && !isReadOnly)
      this.#expect(bytes)
    this.#reservation?.release()
    this.#reservation = undefined
    let isKept = true
    if (bytes > GUARANTEED_BYTES && last !== undefined && this.flow && !this.#isClosed) {
      const isFirst = tasks[0] === this.#tasks[this.#head]
      last.reservation = this.flow.reserve({ bytes, isRepeatable: isReadOnly, isFirst })
      isKept = last.reservation !== undefined
      this.#wasRefused ||= !isKept
    }
    let at = 0
    for (const task of tasks) task.onOutcome(isKept ? outcomes[at++] : undefined)
  }

  onAttemptEnded(task: Task): void {
    this.#attempts--
    if (task.reply === undefined) {
      this.#isConcurrent = false
      task.concurrent = undefined
    }
    this.#deliverReplies()
    if (this.#attempts === 0) this.#continue()
    else if (this.#mayJoin) this.#scheduleAdvance()
  }

  /** Starts the calls that have arrived, if they need not wait for earlier ones. */
  advance(): void {
    this.#isScheduled = false
    this.#deliverReplies()
    this.#continue()
  }

  #expect(bytes: number): void {
    this.#expectedBytes = Math.max(this.#expectedBytes, bytes, WRITE_BYTES_EXPECTED)
  }

  get #mayJoin(): boolean {
    return this.#isConcurrent && this.#attempts <= JOINED_CALLS_MAX
  }

  #scheduleAdvance(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#schedule(this)
  }

  #continue(): void {
    if (this.#isClosed) return
    if (this.#head > 0 && 2 * this.#head >= this.#tasks.length) {
      this.#tasks = this.#tasks.slice(this.#head)
      this.#head = 0
    }
    this.#isPaused = this.flow?.isPaused ?? false
    if (this.#isPaused) return
    if (this.#attempts > 0) {
      if (this.#mayJoin) this.#sendConcurrently()
      return
    }
    const hasStoppedEarly = this.#answeredInRound < this.#sentInRound
    this.#window = Math.min(
      WINDOW_MAX,
      2 * (hasStoppedEarly ? this.#answeredInRound + 8 : this.#window)
    )
    // The bytes that `flow` has reserved meanwhile are for the first call.
    if (this.#wasRefused) this.#window = 1
    this.#wasRefused = false
    this.#answeredInRound = 0
    this.#sentInRound = 0
    this.#isConcurrent = false
    const first = this.#tasks[this.#head]
    if (first !== undefined) this.#startRound(first)
  }

  #enqueue(call: Call, done: OnReply): Task {
    const task = new Task(this, call, done)
    const { bytes } = task
    if (bytes > CHANGE_BYTES_MAX) {
      task.reply = errorReply(
        `ERR the command has ${bytes} bytes; the maximum is ${CHANGE_BYTES_MAX}`
      )
    }
    if (this.#isClosed) return task
    if (this.#tasks.length === 0) this.#tasks = [task]
    else this.#tasks.push(task)
    if (this.#attempts === 0 || this.#mayJoin) this.#scheduleAdvance()
    return task
  }

  #deliverReplies(): void {
    for (
      let task = this.#tasks[this.#head];
      task?.reply !== undefined;
      task = this.#tasks[this.#head]
    ) {
      this.#head++
      this.#answeredInRound++
      task.deliver(task.reply)
    }
  }

  #startRound(first: Task): void {
    this.#attempts = 1
    this.afterSerial = this.deps.broadcast.serial
    if (this.#messageOf(first) !== undefined) this.#publish()
    else if (!this.#canLocate(first)) this.#refreshSettings(first)
    else if (first.action !== undefined) this.#runAction(first, first.action)
    else this.#send(first)
  }

  #nextTasks(): readonly Task[] {
    return this.#tasks.slice(this.#head, this.#head + this.#window)
  }

  #canLocate({ call, hasFreshSettings }: Task): boolean {
    return hasFreshSettings || this.deps.settings.knows(call.database)
  }

  #refreshSettings(first: Task): void {
    const tasks = this.#nextTasks()
    this.deps.settings.refresh((failed) => {
      for (const task of tasks) {
        if (failed === undefined) task.hasFreshSettings = true
        else if (task.reply === undefined && !this.#canLocate(task))
          task.reply = failureReply(failed)
      }
      first.settle(first.reply)
    })
  }

  #runAction(task: Task, action: (done: OnReply) => void): void {
    // The reply is deferred, so that many actions that end at once do not overflow the stack.
    const done: OnReply = (reply) => this.deps.context.timers.soon(() => task.settle(reply))
    try {
      action(done)
    } catch (error) {
      if (!(error instanceof ReplyError)) throw error
      done(errorReply(error.message))
    }
  }

  #send(first: Task): void {
    const { call, bytes } = first
    const group = bytes > CHANGE_BYTES_MAX ? undefined : first.group()
    if (group === undefined) {
      this.#runHere(first)
    } else if (this.#expectedBytes > 0) {
      this.#sendReserved(new TaskRun(this, group, first))
    } else if (this.deps.settings.layout.isSpread(call.database) && this.#isSimple(call)) {
      this.#attempts = 0
      this.#isConcurrent = true
      first.concurrent = { group, isSent: false }
      this.#sendConcurrently()
    } else this.#sendRun(new TaskRun(this, group, first))
  }

  /** Runs a call that no single leader can evaluate. */
  #runHere(task: Task): void {
    const runAlone: Pop['runAlone'] = (call, done) => this.#runDistributed(task, call, done)
    const done: OnAttempted = (outcome) => this.onOutcomes([task], outcome ? [outcome] : [], false)
    if (task.wasRefused || !task.joinPops(this.#pops, { runAlone, done })) runAlone(task.call, done)
  }

  /** The rows and the reply count against the output budget before the call commits anything. */
  #runDistributed(task: Task, call: Call, done: OnAttempted): void {
    const held: Reservation[] = []
    let heldBytes = GUARANTEED_BYTES
    let isRefused = false
    const mayHold = (bytes: number): boolean => {
      if (isRefused || bytes <= heldBytes || !this.flow) return !isRefused
      const expectedBytes = Math.min(Math.ceil(DISTRIBUTED_GROWTH * bytes), this.deps.replyBytesMax)
      const added = { bytes: bytes - heldBytes, expectedBytes, isRepeatable: true, isFirst: true }
      const reservation = this.#isClosed ? undefined : this.flow.reserve(added)
      if (reservation !== undefined) held.push(reservation)
      heldBytes += reservation?.bytes ?? 0
      isRefused = reservation === undefined
      return !isRefused
    }
    // Take over the reservation even if the call no longer needs it, because the call may block.
    if (task.wasRefused) mayHold(heldBytes + 1)
    const caller = { mayHold, waiter: task, isResp3: this.protocol?.isResp3 }
    new DistributedCall(this.deps, call, caller, (outcome) => {
      for (const reservation of held) reservation.release()
      task.wasRefused = isRefused
      done(isRefused ? undefined : outcome)
    }).start()
  }

  /** The reply to a write cannot be discarded, so the run waits for its reservation first. */
  #sendReserved(run: TaskRun): void {
    run.reservedBytes = this.#expectedBytes
    // A leader replaces a larger reply by an error.
    const bytes = Math.min(run.reservedBytes, CHANGE_BYTES_MAX)
    this.#reservation = this.flow?.reserve({ bytes, isRepeatable: true, isFirst: true })
    if (this.flow !== undefined && this.#reservation === undefined) {
      this.#attempts = 0
      this.#isPaused = true
      return
    }
    this.#expectedBytes = 0
    this.#sendRun(run)
  }

  /** Adds the next calls for the same group to `run`, and sends it. */
  #sendRun(run: TaskRun): void {
    const end = Math.min(this.#tasks.length, this.#head + this.#window)
    for (let at = this.#head + 1; at < end; at++) {
      const task = this.#tasks[at] as Task
      if (task.reply !== undefined) continue
      if (run.bytes + task.bytes > REQUEST_BYTES_TARGET || this.#groupOf(task) !== run.group) break
      if (!run.accepts(task)) break
      run.add(task)
    }
    this.#attempts = run.calls.length
    this.#sentInRound = run.calls.length
    this.deps.client.submit(run)
  }

  /** Sends the next simple calls whose groups have no call in flight. */
  #sendConcurrently(): void {
    /** A group with a call in flight maps to null. */
    const runs = new Map<GroupId, TaskRun | null>()
    const database = this.#tasks[this.#head]?.call.database
    const end = Math.min(this.#tasks.length, this.#head + this.#window)
    let bytes = 0
    for (let at = this.#head; at < end; at++) {
      const task = this.#tasks[at] as Task
      if (task.reply !== undefined) continue
      bytes += task.bytes
      if (task.call.database !== database || (at > this.#head && bytes > REQUEST_BYTES_TARGET))
        break
      task.concurrent ??= this.#locateSimple(task)
      if (task.concurrent === undefined) break
      const { group, isSent } = task.concurrent
      const run = isSent ? null : runs.get(group)
      if (run?.accepts(task) === false) break
      if (run === undefined) runs.set(group, new TaskRun(this, group, task))
      else if (run !== null) run.add(task)
      else {
        runs.set(group, null)
        continue
      }
      task.concurrent.isSent = true
      this.#attempts++
      this.#sentInRound++
    }
    for (const run of runs.values()) if (run !== null) submitRun(this.deps, run)
  }

  #locateSimple(task: Task): Task['concurrent'] {
    const group = this.#isSimple(task.call) ? this.#groupOf(task) : undefined
    return group === undefined ? undefined : { group, isSent: false }
  }

  #groupOf(task: Task): GroupId | undefined {
    const isEvaluated = task.action === undefined && this.#messageOf(task) === undefined
    return isEvaluated && this.#canLocate(task) ? task.group() : undefined
  }

  /** Whether the call is one command that names all its keys and cannot block. */
  #isSimple({ commands, watched }: Call): boolean {
    const command = this.deps.commands.find(commands[0]?.[0])
    if (watched !== undefined || command?.type !== 'data') return false
    const { name, flags } = command.spec
    return !flags.includes('blocking') && !name.startsWith('sort')
  }

  #messageOf({ call, reply }: Task): Message | undefined {
    const argv = call.commands[0]
    if (argv?.length !== 3 || call.watched !== undefined || reply !== undefined) return undefined
    const spec = this.deps.commands.find(argv[0])?.spec
    if (spec?.group !== 'pubsub') return undefined
    return { channel: argv[1] ?? '', payload: argv[2] ?? '', isSharded: spec.name === 'spublish' }
  }

  #publish(): void {
    const tasks = this.#nextTasks()
    const messages: Message[] = []
    let bytes = 0
    for (const task of tasks) {
      const message = this.#messageOf(task)
      if (message === undefined || bytes > REQUEST_BYTES_TARGET) break
      messages.push(message)
      bytes += task.bytes
    }
    publishAndCount(this.deps.broadcast, messages, undefined, (receivers) => {
      for (const [at, task] of tasks.slice(0, messages.length).entries()) task.reply = receivers[at]
      this.#attempts = 0
      this.#scheduleAdvance()
    })
  }

  #readRevisions(watches: readonly Watch[], done: OnReply): void {
    const { layout } = this.deps.settings
    const byStoredKey = new Map(
      watches.map((watch) => [layout.storedKey(watch.database, watch.key), watch])
    )
    const onKey: KeyFetch['onKey'] = (storedKey, { revision }, { applied }) => {
      const watch = byStoredKey.get(storedKey)
      if (watch !== undefined) Object.assign(watch, { revision, applied })
    }
    const request = { storedKeys: byStoredKey.keys(), mode: 'watch', onKey } as const
    fetchKeys(this.deps, request, (failed) =>
      done(failed === undefined ? OK : failureReply(failed))
    )
  }
}
