import type { GroupId } from '../../protocol/ids.ts'
import { type Argv, hasValidArity } from '../engine/command.ts'
import { type ByteString, errorReply, OK, type Reply, ReplyError } from '../engine/reply.ts'
import { type Call, type Message, newCall, type Outcome } from '../evaluation/call.ts'
import { CHANGE_BYTES_MAX } from '../evaluation/evaluation.ts'
import { callBytes } from '../evaluation/messages.ts'
import { channelName, type RedisKey } from '../key-layout.ts'
import type { OnReply, RedisSession } from './api.ts'
import { publishAndCount } from './broadcast.ts'
import type { ExecutorDeps } from './deps.ts'
import { DistributedCall } from './distributed-call.ts'
import { NODE_COMMANDS } from './node-commands.ts'
import { failureReply, REQUEST_BYTES_TARGET, type Run } from './partition-client.ts'
import { submitRun } from './plain-calls.ts'
import { fetchKeys, type KeyFetch } from './remote-rows.ts'
import { Task, type TaskOwner } from './task.ts'

const WINDOW_MAX = 1_024
/** The revision recorded for a failed `WATCH`. It matches no key, so the transaction fails too. */
const UNKNOWN_REVISION = Number.MAX_SAFE_INTEGER

interface Watch extends RedisKey {
  revision: number
  applied: number
}

class TaskRun implements Run {
  readonly group: GroupId
  readonly calls: Call[] = []
  isReadOnly = true
  bytes = 0
  readonly #tasks: Task[] = []

  constructor(group: GroupId) {
    this.group = group
  }

  add(task: Task, bytes: number): void {
    this.#tasks.push(task)
    this.calls.push(task.call)
    this.isReadOnly &&= task.isReadOnly
    this.bytes += bytes
  }

  onOutcomes(outcomes: readonly Outcome[]): void {
    let at = 0
    for (const task of this.#tasks) task.onOutcome(outcomes[at++])
  }
}

/**
 * Runs the calls of one connection in order, in rounds. A round sends consecutive calls for one
 * partition together, and ends when each has a reply or needs a retry. In a database that is spread
 * over partitions, consecutive calls rarely share a partition. There, a round may also send simple
 * commands (see `#isSimple`) to several partitions, ordered only within each.
 */
export class Pipeline implements RedisSession, TaskOwner {
  principal = ''
  onBlocked: (() => void) | undefined
  readonly deps: ExecutorDeps
  readonly isQuiet: boolean
  /** The tasks from `#head` on have not been answered. */
  #tasks: Task[] = []
  #head = 0
  #watched = new Map<string, Watch>()
  /**
   * The number of unfinished attempts in this round. Set to 1 when a round is scheduled, so that
   * new calls do not schedule another.
   */
  #attempts = 0
  /**
   * The maximum number of calls per round. It shrinks when a round leaves calls unanswered, so that
   * fewer calls have to be resent.
   */
  #window = WINDOW_MAX
  #answeredInRound = 0
  #sentInRound = 0
  #isClosed = false
  readonly #schedule: (pipeline: Pipeline) => void

  /** `schedule` must call `onAttemptEnded` once the current input has been handled. */
  constructor(deps: ExecutorDeps, schedule: (pipeline: Pipeline) => void, isQuiet: boolean) {
    this.deps = deps
    this.#schedule = schedule
    this.isQuiet = isQuiet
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
    if (nodeCommand) task.action = (onReply) => nodeCommand(this.deps, task.call, argv, onReply)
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

  unblock(reply?: Reply): boolean {
    if (!this.isBlocked) return false
    const task = this.#tasks[this.#head]
    this.deps.context.timers.soon(() => task?.unblock(reply))
    return true
  }

  close(): void {
    this.#isClosed = true
    for (const task of this.#tasks.splice(0)) task.abandon()
  }

  onAttemptEnded(): void {
    this.#deliverReplies()
    if (--this.#attempts > 0 || this.#isClosed) return
    const hasStoppedEarly = this.#answeredInRound < this.#sentInRound
    this.#window = Math.min(
      WINDOW_MAX,
      2 * (hasStoppedEarly ? this.#answeredInRound + 8 : this.#window)
    )
    this.#answeredInRound = 0
    this.#sentInRound = 0
    if (2 * this.#head >= this.#tasks.length) {
      this.#tasks = this.#tasks.slice(this.#head)
      this.#head = 0
    }
    const first = this.#tasks[this.#head]
    if (first !== undefined) this.#startRound(first)
  }

  #enqueue(call: Call, done: OnReply): Task {
    const task = new Task(this, call, done)
    const bytes = callBytes(call)
    if (bytes > CHANGE_BYTES_MAX) {
      task.reply = errorReply(
        `ERR the command has ${bytes} bytes; the maximum is ${CHANGE_BYTES_MAX}`
      )
    }
    if (this.#isClosed) return task
    this.#tasks.push(task)
    if (this.#attempts === 0) {
      this.#attempts = 1
      this.#schedule(this)
    }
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
      task.done(task.reply)
    }
  }

  #startRound(first: Task): void {
    this.#attempts = 1
    if (this.#messageOf(first) !== undefined) this.#publish()
    else if (!this.#canLocate(first)) this.#refreshSettings(first)
    else if (first.action !== undefined) this.#runAction(first, first.action)
    else if (!this.#sendRuns(first)) {
      new DistributedCall(this.deps, first.call, (outcome) => first.onOutcome(outcome)).start()
    }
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

  /**
   * Sends the next tasks to their leaders. Returns false if `first` cannot be evaluated by a
   * leader.
   */
  #sendRuns(first: Task): boolean {
    const { database } = first.call
    const runs = new Map<GroupId, TaskRun>()
    let areIndependent = this.deps.settings.layout.isSpread(database)
    let roundBytes = 0
    for (const task of this.#nextTasks()) {
      if (task.reply !== undefined) continue
      const group = this.#groupOf(task)
      const bytes = callBytes(task.call)
      roundBytes += bytes
      if (
        group === undefined ||
        roundBytes > (task === first ? CHANGE_BYTES_MAX : REQUEST_BYTES_TARGET)
      )
        break
      areIndependent &&= task.call.database === database && this.#isSimple(task.call)
      if (!areIndependent && runs.size > Number(runs.has(group))) break
      const run = runs.get(group) ?? new TaskRun(group)
      runs.set(group, run)
      run.add(task, bytes)
      this.#sentInRound++
    }
    this.#attempts = Math.max(1, this.#sentInRound)
    for (const run of runs.values()) submitRun(this.deps, run)
    return runs.size > 0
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
      bytes += callBytes(task.call)
    }
    publishAndCount(this.deps.broadcast, messages, (receivers) => {
      for (const [at, task] of tasks.slice(0, messages.length).entries()) task.reply = receivers[at]
      this.#schedule(this)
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
