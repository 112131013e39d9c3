import { unreachable } from '../../../base/platform/assert.ts'
import type { Cancel } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { Reservation } from '../../../base/platform/output-budget.ts'
import type { Failure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import {
  type Call,
  type Completed,
  type Input,
  inputName,
  type Outcome,
  TICKET,
  type Waiting
} from '../../../client/redis/call.ts'
import { callBytes } from '../../../client/redis/messages.ts'
import {
  type Blocked,
  type ByteString,
  errorReply,
  isArrayReply,
  isErrorReply,
  type Reply
} from '../../../client/redis/reply.ts'
import { withPlacement } from '../../../client/redis/settings.ts'
import { runSteps } from '../../../client/redis/steps.ts'
import { commandKeys } from '../engine/command.ts'
import { encodeInSteps, hasManyItems } from '../server/reply-encoder.ts'
import type { OnReply, OnUnblocked, RedisSession } from './api.ts'
import { publishAndCount } from './broadcast.ts'
import type { ExecutorDeps } from './deps.ts'
import { isServerCommand, supplyInput } from './inputs.ts'
import { failureReply } from './partition-client.ts'
import { describePop, type Pop } from './pops/pop.ts'
import type { PopQueues } from './pops/pop-queues.ts'
import { awaitChange, LeaderWait, type OnWaitEnded, type Wait } from './waits.ts'

/**
 * A blocking command restarts its wait after this time, so that the stored results of its session
 * can be discarded.
 */
const WAIT_MS_MAX = 10_000
/**
 * After this many retries on keys that transactions hold, the call runs as a transaction itself, so
 * that it can queue for the keys.
 */
const HELD_RETRIES_MAX = 16
/** The script runs again after each, possibly with new arguments. */
const SERVER_COMMANDS_MAX = 32
const TOO_MANY_SERVER_COMMANDS = errorReply(
  `ERR a script can make a maximum of ${SERVER_COMMANDS_MAX} different calls of CLUSTER, ` +
    'COMMAND, INFO and SLOWLOG. Nothing was changed'
)

export interface TaskOwner {
  readonly deps: ExecutorDeps
  /** If true, published messages and catalog changes are not broadcast. */
  readonly isQuiet: boolean
  /** The value of `Broadcast.serial` before the current attempts began. */
  readonly afterSerial: number
  readonly onBlocked: (() => void) | undefined
  readonly runLocally: RedisSession['runLocally']
  readonly protocol: RedisSession['protocol']
  /** Called when an attempt has ended. The task then has its reply, or needs another attempt. */
  onAttemptEnded(task: Task): void
}

interface Blocking {
  /** When the call first blocked, on the Raft group's clock. */
  readonly since: number
  /** When the call times out, on the monotonic clock. */
  readonly deadline: number
  readonly timeoutReply: Reply
}

/**
 * One call of a connection, retried until it has a reply. Before each retry, the task deals with
 * what stopped the call: for example, it fetches a missing script or waits for a locked key.
 */
export class Task {
  call: Call
  /** An upper bound of the encoded size of `call`. */
  bytes: number
  reply: Reply | undefined
  /** Counts the replies up to this one against the output budget, until it is delivered. */
  reservation: Reservation | undefined
  /** Whether the last attempt was refused, so that the output budget has a reservation for it. */
  wasRefused = false
  isReadOnly = true
  /** Whether the settings were read after the call arrived. */
  hasFreshSettings = false
  /** If set, this node runs the function instead of evaluating the call. */
  action: ((done: OnReply) => void) | undefined
  /** Set by the pipeline if the call may run beside calls for other groups. */
  concurrent: { readonly group: GroupId; isSent: boolean } | undefined
  readonly #owner: TaskOwner
  readonly #done: OnReply
  #isDistributed = false
  #heldRetries = 0
  #serverCommands = 0
  #blocking: Blocking | undefined
  #currentWait: Wait | undefined
  #stopTimer: Cancel | undefined
  /** Set once the call must not wait any longer. `reply` replaces the reply of a timeout. */
  #unblocked: { readonly reply: Reply | undefined } | undefined
  #onUnblocked: OnUnblocked | undefined
  #isAbandoned = false

  constructor(owner: TaskOwner, call: Call, done: OnReply) {
    this.#owner = owner
    this.call = call
    this.bytes = callBytes(call)
    this.#done = done
    for (const argv of call.commands) {
      if (owner.deps.commands.find(argv[0])?.isReadOnly === false) this.isReadOnly = false
    }
  }

  get isWaiting(): boolean {
    return this.#blocking !== undefined && this.reply === undefined
  }

  get isBlocked(): boolean {
    return this.isWaiting && !this.#currentWait?.isTentative?.()
  }

  /** Whether the call is unanswered, and waits if it finds no data. */
  get mayBlock(): boolean {
    if (this.reply !== undefined || this.call.watched !== undefined) return false
    const [argv = []] = this.call.commands
    const spec = this.#owner.deps.commands.find(argv[0])?.spec
    if (!spec?.flags.includes('blocking')) return false
    if (spec.group !== 'stream') return true
    const options = argv.slice(0, -2 * commandKeys(spec, argv).length)
    return options.some((option) => option.toLowerCase() === 'block')
  }

  get isAbandoned(): boolean {
    return this.#isAbandoned
  }

  /**
   * The Raft group that holds all of the call's keys. Undefined if the call spans several groups;
   * this node then evaluates it.
   */
  group(): GroupId | undefined {
    if (this.#isDistributed) return undefined
    const { database, commands, watched } = this.call
    const { deps } = this.#owner
    const { layout } = deps.settings
    const first = watched?.[0]
    let group = first && layout.groupOf(first.database, first.key)
    for (const argv of commands) {
      const spec = deps.commands.find(argv[0])?.spec
      for (const key of spec === undefined ? [] : commandKeys(spec, argv)) {
        // Libraries pass the empty string for a key that a script will not use.
        if (key === '' && spec?.group === 'scripting') continue
        const groupOfKey = layout.groupOf(database, key)
        group ??= groupOfKey
        if (groupOfKey !== group) return undefined
      }
    }
    return group ?? layout.homeGroup(database)
  }

  /** Ends the attempt, with the final reply if there is one. */
  settle(reply?: Reply): void {
    this.reply = reply
    this.#owner.onAttemptEnded(this)
  }

  deliver(reply: Reply): void {
    this.reservation?.release()
    this.#reportUnblocked(false)
    this.#done(reply)
  }

  /** Begins an attempt in one of `queues`. Returns false if the call is not such a pop. */
  joinPops(queues: PopQueues, { runAlone, done }: Pick<Pop, 'runAlone' | 'done'>): boolean {
    const blocked = this.mayBlock ? describePop(this.#owner.deps, this.call) : undefined
    if (blocked === undefined) return false
    const endInTime = (): void => {
      if (this.#remainingMs > 0) this.#startTimer(endInTime)
      else this.#currentWait?.end()
    }
    this.#currentWait = queues.add({
      call: this.call,
      blocked,
      waiter: this,
      runAlone,
      onBlocked: () => {
        this.#block(blocked, 0)
        this.#owner.onBlocked?.()
        endInTime()
      },
      onEnded: () => this.#onWaitEnded(undefined),
      done: (outcome) => {
        this.#clearWait()
        done(outcome)
      }
    })
    return true
  }

  /** Only the first call has an effect. */
  unblock(reply?: Reply, done?: OnUnblocked): void {
    if (this.reply !== undefined || this.#unblocked !== undefined) return done?.(false)
    this.#unblocked = { reply }
    this.#onUnblocked = done
    this.#currentWait?.end()
  }

  #reportUnblocked(wasUnblocked: boolean): void {
    this.#onUnblocked?.(wasUnblocked)
    this.#onUnblocked = undefined
  }

  /**
   * Called when the connection closes. Ends any blocking wait and prevents new ones, because nobody
   * would receive a popped element.
   */
  abandon(): void {
    this.#isAbandoned = true
    this.reservation?.release()
    this.#reportUnblocked(false)
    this.#unblocked = { reply: undefined }
    this.#currentWait?.end()
  }

  /** `outcome` is undefined if the call was not evaluated. */
  onOutcome(outcome: Outcome | undefined): void {
    switch (outcome?.type) {
      case undefined:
      case 'large-reply':
        this.settle()
        return
      case 'running':
        this.#retryWith(TICKET, outcome.ticket)
        return
      case 'completed':
        this.#complete(outcome)
        return
      case 'waiting':
        this.#wait(outcome)
        return
      case 'elsewhere':
        this.#isDistributed = true
        this.settle()
        return
      case 'held':
        this.#awaitRelease(outcome.storedKey)
        return
      case 'unplaced':
        this.#owner.deps.settings.update(
          (settings) => withPlacement(settings, outcome.database, 'single'),
          (failed) => this.#retryUnless(failed)
        )
        return
      case 'catalog':
      case 'keys':
      case 'scan':
      case 'command':
      case 'subscriptions':
        this.#supply(outcome)
        return
      default:
        unreachable(outcome)
    }
  }

  #amend(fields: Partial<Call>): void {
    this.call = { ...this.call, ...fields }
    this.bytes = callBytes(this.call)
  }

  #retryUnless(failed: Failure | undefined): void {
    this.settle(failed && failureReply(failed))
  }

  #complete(outcome: Completed): void {
    const { reply, messages, sequence, hasChangedCatalog, lookups } = outcome
    const { deps, isQuiet, afterSerial } = this.#owner
    const commit = sequence && { sequence, afterSerial }
    if (lookups !== undefined && !isQuiet) {
      deps.lookups.hits += lookups.hits
      deps.lookups.misses += lookups.misses
    }
    if (isQuiet || (messages.length === 0 && !hasChangedCatalog)) this.#answer(reply)
    else if (hasChangedCatalog) {
      const rest = { ...outcome, hasChangedCatalog: false, lookups: undefined }
      deps.broadcast.announce({ type: 'catalog-changed' }, () => this.#complete(rest))
    } else if (isArrayReply(reply) && messages.some(({ replyIndex }) => replyIndex !== undefined)) {
      publishAndCount(deps.broadcast, messages, commit, (receivers) => {
        const counts = new Map(messages.map(({ replyIndex }, at) => [replyIndex, receivers[at]]))
        this.settle(reply.map((item, index) => counts.get(index) ?? item))
      })
    } else {
      deps.broadcast.publish(messages, commit)
      this.#answer(reply)
    }
  }

  /** Encodes a write's large reply over several turns. Workers encode those of reads. */
  #answer(reply: Reply): void {
    const { protocol, deps } = this.#owner
    if (protocol === undefined || this.isReadOnly || !hasManyItems(reply)) this.settle(reply)
    else {
      const steps = encodeInSteps(reply, protocol.isResp3, this.call.watched !== undefined)
      runSteps(deps.context.timers, steps, (encoded) => this.settle(encoded))
    }
  }

  #wait(waiting: Waiting): void {
    const { deps } = this.#owner
    const { blocked, time, applied } = waiting
    const { since } = this.#block(blocked, time)
    if (this.#remainingMs <= 0) return this.#onWaitEnded(undefined)
    this.#amend({ commands: [blocked.retry], resumes: blocked })
    this.#heldRetries = 0
    this.#startTimer(() => this.#currentWait?.end())
    const onEnded: OnWaitEnded = (outcome) => this.#onWaitEnded(outcome)
    const group = this.isReadOnly || applied === 0 ? undefined : this.group()
    this.#currentWait =
      group === undefined
        ? awaitChange(deps, this.call.database, waiting, onEnded)
        : new LeaderWait(deps, { group, call: this.call, since, applied, waiter: this }, onEnded)
    this.#owner.onBlocked?.()
  }

  #block({ timeoutMs, timeoutReply }: Blocked, since: number): Blocking {
    const deadline = this.#owner.deps.clock.monotonic() + (timeoutMs || Number.POSITIVE_INFINITY)
    this.#blocking ??= { since, deadline, timeoutReply }
    return this.#blocking
  }

  /** How long the call may still wait. */
  get #remainingMs(): number {
    if (this.#blocking === undefined) return Number.POSITIVE_INFINITY
    if (this.#unblocked !== undefined) return 0
    return Math.ceil(this.#blocking.deadline - this.#owner.deps.clock.monotonic())
  }

  #startTimer(onTime: () => void): void {
    const waitMs = Math.min(WAIT_MS_MAX, this.#remainingMs)
    this.#stopTimer = this.#owner.deps.context.timers.after(waitMs, onTime)
  }

  #clearWait(): void {
    this.#stopTimer?.()
    this.#currentWait = undefined
  }

  #onWaitEnded(outcome: Outcome | undefined): void {
    this.#clearWait()
    if (outcome !== undefined || this.#remainingMs > 0) return this.onOutcome(outcome)
    this.#reportUnblocked(true)
    this.settle(this.#unblocked?.reply ?? this.#blocking?.timeoutReply)
  }

  #awaitRelease(storedKey: ByteString): void {
    probe('redis: a call waits for a held key')
    const retries = this.#heldRetries++
    if (retries >= HELD_RETRIES_MAX) this.#isDistributed = true
    this.#owner.deps.heldKeys.wait(storedKey, retries, (failed) => this.#retryUnless(failed))
  }

  #supply(input: Input): void {
    if (isServerCommand(input) && ++this.#serverCommands > SERVER_COMMANDS_MAX) {
      this.settle(TOO_MANY_SERVER_COMMANDS)
      return
    }
    supplyInput(this.#owner, this.call, input, (value) => {
      if (isErrorReply(value) && !isServerCommand(input)) this.settle(value)
      else this.#retryWith(inputName(input), value)
    })
  }

  #retryWith(input: string, value: Reply): void {
    this.#amend({ inputs: new Map(this.call.inputs).set(input, value) })
    this.settle()
  }
}
