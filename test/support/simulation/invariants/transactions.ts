import type { BackupOperation, Restore } from '../../../../src/base/protocol/backup/operation.ts'
import { isSealBarrier } from '../../../../src/base/protocol/backup/seal.ts'
import { compareBytes } from '../../../../src/base/protocol/bytes.ts'
import {
  type Command,
  decodeCommand,
  type Operation,
  sessionOf
} from '../../../../src/base/protocol/commands/command.ts'
import type { LockOperation } from '../../../../src/base/protocol/commands/lock.ts'
import type { KeyResult, Result, Vote } from '../../../../src/base/protocol/commands/result.ts'
import type {
  DecidedMember,
  RoundStepOf
} from '../../../../src/base/protocol/commit/round-steps.ts'
import {
  type Check,
  type Part as GroupWork,
  keysOfWork,
  type TransactionId,
  type Work
} from '../../../../src/base/protocol/commit/transaction.ts'
import { type GroupId, SYSTEM_GROUP } from '../../../../src/base/protocol/ids.ts'
import type { DataOperation } from '../../../../src/base/protocol/keys/operation.ts'
import { isDataOperation } from '../../../../src/base/protocol/keys/operation.ts'
import type { FlushSections } from '../../../../src/base/protocol/redis/databases.ts'
import {
  ONLY_IF_UNCHANGED,
  type StoreBatch,
  type StoreChunks
} from '../../../../src/base/protocol/redis/operations.ts'
import type { Entry } from '../../../../src/core/raft/types.ts'
import type {
  IntentResolver,
  TransactionStatus
} from '../../../../src/core/replication/partition/intent-resolver.ts'
import { decodeBody } from '../../../../src/core/state/log/log-entry.ts'
import { CHUNK } from '../../../../src/core/state/redis/chunks.ts'
import { transactionName } from '../../../../src/core/state/rows/row-keys.ts'
import type { ApplyResult, StateMachine } from '../../../../src/core/state/state-machine.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import { endedTokens } from './grant-ends.ts'
import { type KeyChange, KeyHistories, type KeyRead } from './key-histories.ts'
import { votedChains } from './passed-chains.ts'
import { changeOf, keyNameOf, type Part, Parts, partOf } from './transaction-parts.ts'

/** The limit in docs/contributing/node-behaviour.md, whatever round trips a node has measured. */
const BLOCKING_MS_MAX = 20_000

/** The operations that this invariant ignores. */
type Unchecked =
  | Exclude<(LockOperation | BackupOperation)['type'], 'restore'>
  | 'barrier'
  | 'seal'
  | 'copy-target'
  | 'claim'
  | 'tick'
  | 'close-session'
  | 'evict-sessions'
  | 'history'
  | 'register-node'
  | 'change-cluster'
  | 'sweep-pages'
  | 'sweep-sections'
  | 'evaluate'
  | 'change-log'

type Decision = 'committed' | 'aborted'

interface TransactionState {
  readonly name: string
  decision: Decision | undefined
  /**
   * Whether the anchor group has reported the transaction as `gone`. If so, it must not accept a
   * CREATE for the transaction.
   */
  isGone: boolean
  anchor: GroupId | undefined
  others: readonly GroupId[]
  /** Nobody retries the id of a chain, so only its abort at the anchor needs a stored outcome. */
  isChain?: true
}

type State = Pick<
  StateMachine,
  'group' | 'applied' | 'counter' | 'time' | 'lookup' | 'locks' | 'transactions'
>

interface ReplicaState {
  readonly group: GroupId
  readonly state: State
}

interface Execution {
  readonly touched: readonly State[]
  readonly results: readonly ApplyResult[]
  readonly isIntact: boolean
}

/** A command as executed by the first replica that applied it. */
interface ExecutedCommand {
  readonly replica: ReplicaState
  readonly parts: Parts
  readonly command: Command
  readonly result: Result
  /** The revision counter before the entry. New changes have higher revisions. */
  readonly before: number
  /** The revisions of the keys that expired when the entry advanced the time. */
  readonly expired: ReadonlyMap<string, number>
  /**
   * Whether other sessions have later commands in the entry. Those may evict this command's
   * session.
   */
  readonly isFollowed: boolean
  /** The other partitions that the entry concerns. */
  readonly shareOf: (group: GroupId) => Pick<ExecutedCommand, 'replica' | 'before'> | undefined
}

/** The versions that a committed transaction has read and written. */
export interface Commit {
  readonly reads: readonly KeyRead[]
  readonly changes: readonly KeyChange[]
}

type Of<Type extends Operation['type']> = Extract<Operation, { type: Type }>

/**
 * Checks two-phase commit (docs/contributing/internals.md) on the first replica that executes each
 * command:
 * - The anchor decides once, and the outcome is stored.
 * - A finished or rejected transaction is not prepared again.
 * - COMMIT requires all parts, RESOLVE matches the decision, and FORGET comes last.
 * - Keys with intents do not change, and all conditions hold at commit.
 * - The members of a chain commit together and in their order, and each of them only once.
 */
export class TransactionInvariants {
  readonly keys = new KeyHistories()
  onCommitted: ((commit: Commit) => void) | undefined
  readonly #groups = new Map<GroupId, Parts>()
  readonly #transactions = new Map<string, TransactionState>()
  /**
   * Turns the checks off once a corrupted replica is the first to execute an entry, because that
   * replica's results may be wrong.
   */
  #isDisabled = false
  readonly #clearSteps = new Set<string>()
  readonly #lockingSince = new Map<number, number>()

  /** Checks an entry's commands. `isIntact` is false if the replica was corrupted on purpose. */
  onExecuted(log: GroupId, { kind, data }: Entry, { touched, results, isIntact }: Execution): void {
    const fresh = new Map<
      GroupId,
      Pick<ExecutedCommand, 'replica' | 'parts' | 'before' | 'expired'>
    >()
    for (const state of touched) {
      const { group } = state
      const parts = this.#partsOf(group)
      if (group === SYSTEM_GROUP || state.applied.index <= parts.checkedIndex) continue
      parts.time = state.time
      const expired = this.#expire(parts)
      fresh.set(group, { replica: { group, state }, parts, before: parts.counter, expired })
      parts.checkedIndex = state.applied.index
      parts.counter = state.counter
      if (!isIntact) this.#isDisabled = true
    }
    if (fresh.size === 0 || this.#isDisabled || kind !== 'command') return
    const { commands, groups } = decodeBody(data)
    results.forEach((answer, i) => {
      const at = fresh.get(groups?.[i] ?? log)
      if (answer.type !== 'result' || at === undefined || commands[i]?.length === 0) return
      const command = decodeCommand(commands[i] as Uint8Array)
      const isFollowed = commands.slice(i + 1).some((next) => sessionOf(next) !== command.session)
      const shareOf = (group: GroupId) => fresh.get(group)
      this.#checkStep({ ...at, command, result: answer.result, isFollowed, shareOf })
      const ended = endedTokens(command.operation, answer.result)
      this.#endLeases(at.parts, (token) => ended.includes(token))
      this.#expire(at.parts)
    })
    // A restore ends grants too, and no grant may keep its keys by ending unreported.
    for (const { parts, replica } of fresh.values()) {
      const { locks } = replica.state
      this.#endLeases(parts, (token) =>
        [...locks.entries()].every(([, one]) => one.token !== token)
      )
    }
  }

  /** Deletes the keys whose grants have ended, except those that a prepared transaction holds. */
  #endLeases(parts: Parts, hasEnded: (token: number) => boolean): void {
    this.keys.endLeases(parts.group, hasEnded, (key) => parts.isHeld(key))
  }

  #expire(parts: Parts): ReadonlyMap<string, number> {
    return this.keys.expire(parts, (key) => parts.isHeld(key))
  }

  /** Returns the logical time to pass to `checkRead`. */
  beginRead(): number {
    return this.keys.now()
  }

  checkRead(reads: readonly KeyRead[], startedAt: number): void {
    if (!this.#isDisabled) this.keys.checkRead(reads, startedAt)
  }

  /** Call when the transaction `holder` asks for a pessimistic lock. */
  onLockRequest(holder: number): void {
    if (!this.#lockingSince.has(holder)) this.#lockingSince.set(holder, this.keys.now())
  }

  checkHeldRead(read: KeyRead, startedAt: number, holder: number): void {
    const lockingSince = this.#lockingSince.get(holder) ?? startedAt
    if (!this.#isDisabled) this.keys.checkHeldRead(read, startedAt, lockingSince)
  }

  onOutcome(id: TransactionId, decision: Decision): void {
    const txn = this.#of(id)
    if (this.#isDisabled || txn.decision === decision) return
    if (decision === 'aborted' && txn.decision === undefined) txn.decision = 'aborted'
    else fail(txn, `was reported to its caller as ${decision}, but is ${statusOf(txn)}`)
  }

  /**
   * Checks how long a transaction may block requests, and that a status query returns a status that
   * held during the query.
   */
  wrapResolver(resolver: IntentResolver): IntentResolver {
    return {
      get pushAfterMs() {
        const ms = resolver.pushAfterMs
        if (ms <= BLOCKING_MS_MAX) return ms
        throw new Violation(
          `a transaction may block requests for ${ms} ms; the maximum is ${BLOCKING_MS_MAX}`
        )
      },
      push: (ref, group) => resolver.push(ref, group),
      queryStatus: (ref, done) => {
        const txn = this.#of(ref)
        const before = txn.decision
        resolver.queryStatus(ref, (status) => {
          if (!this.#isDisabled) checkStatus(txn, status, before)
          done(status)
        })
      }
    }
  }

  #checkStep(step: ExecutedCommand): void {
    const { operation } = step.command
    if (isDataOperation(operation)) return this.#onWrite(step, operation)
    switch (operation.type) {
      case 'once':
        return this.#onWrite(step, operation.operation)
      case 'write-batch':
        return this.#onWriteBatch(step, operation)
      case 'clear':
        return this.#onClear(step, operation)
      case 'store-batch':
        return this.#onBatch(step, operation)
      case 'store-chunks':
        if (step.result.type === 'written') step.parts.chunkedRevision = step.result.revision
        return this.#onBatch(step, asOneBatch(operation))
      case 'apply-chunk':
        return this.#onChunk(step)
      case 'restore':
        return this.#onRestore(step, operation)
      case 'flush-sections':
        return this.#onFlush(step, operation)
      case 'transact':
        return this.#onTransact(step, operation)
      // The next four come from the previous release, in a cluster of version 6.
      case 'create':
        return this.#onCreate(step, operation)
      case 'prepare':
        if (step.result.type === 'prepared') this.#onPrepare(step, operation.work, step.result.vote)
        else if (step.result.type === 'aborted') step.parts.end(transactionName(step.command))
        return
      case 'commit':
        return this.#onCommit(step)
      case 'decide':
        return this.#onDecide(step, operation)
      case 'decline':
        return this.#onAnchorResult(this.#of(step.command), step.result)
      case 'abort':
        return this.#onAbort(step)
      case 'resolve':
        return this.#onResolve(step, operation)
      case 'prepare-round':
        return this.#onPrepareRound(step, operation)
      case 'decide-round':
        return this.#onDecideRound(step, operation)
      case 'resolve-round':
        return this.#onResolveRound(step, operation)
      case 'sweep':
        for (const key of operation.keys) this.keys.onSwept(keyNameOf(key))
        return
      case 'forget':
        for (const id of operation.transactions) this.#onForget(id)
        return
      default:
        operation.type satisfies Unchecked
    }
  }

  /** Records a single-key write, unless the command is a duplicate. */
  #onWrite({ parts, command, result, before }: ExecutedCommand, operation: DataOperation): void {
    const change = changeOf(parts, operation, result as KeyResult)
    if (change === undefined || change.revision <= before) return
    if (this.keys.isKnown(change)) return
    const part: Part = { checks: [], changes: [change], written: new Set([change.key]) }
    this.#checkFree(parts, transactionName(command), part)
    this.keys.record(part.changes)
  }

  #onWriteBatch(step: ExecutedCommand, { writes }: Of<'write-batch'>): void {
    if (step.result.type !== 'batched') return
    for (const [i, batched] of step.result.results.entries()) {
      const write = writes[i]
      // A duplicate advances only the anchor.
      const share = write && step.shareOf(write.group)
      if (batched === undefined || write === undefined || share === undefined) continue
      const parts = this.#partsOf(write.group)
      this.#onWrite({ ...step, ...share, parts, result: batched.result }, write.operation)
      this.#expire(parts)
    }
  }

  /** A step deletes and counts its listed keys up to `next`, unless it is a duplicate. */
  #onClear({ parts, command, result }: ExecutedCommand, { listed }: Of<'clear'>): void {
    const name = transactionName(command)
    if (result.type !== 'cleared' || this.#clearSteps.has(name)) return
    this.#clearSteps.add(name)
    const { next, deleted } = result
    const reached = listed?.keys.filter((key) => !next || compareBytes(key, next) < 0) ?? []
    const keys = reached.map(keyNameOf).filter((key) => this.keys.revisionOf(key) > 0)
    if (deleted !== keys.length)
      throw new Violation(`group ${parts.group}: ${name} counts ${deleted} of ${keys.length} keys`)
    this.#checkFree(parts, name, { checks: [], changes: [], written: new Set(keys) })
    for (const key of keys) this.keys.remove(key)
  }

  /** A batch of Redis commands must satisfy the rules of a transaction in one group. */
  #onBatch({ parts, command, result, before, expired }: ExecutedCommand, batch: StoreBatch): void {
    if (result.type !== 'written') return
    const { writes, revisions } = batch
    const isUnlisted = batch.reads[0]?.revision === ONLY_IF_UNCHANGED.revision
    if (isUnlisted && before !== batch.counter)
      fail(this.#of(command), 'was committed although a command came after its leader checked it')
    const reads = isUnlisted ? [] : batch.reads
    const overwritten = revisions.map((revision, at) => ({
      key: (writes[at] as DataOperation).key,
      revision
    }))
    const checks = [...reads, ...overwritten].map(({ key, revision }): Check => {
      // A batch that directly follows its evaluation precedes the expiries of its own entry.
      const hasExpired = before === batch.counter && expired.get(keyNameOf(key)) === revision
      return { type: 'revision', key, revision: hasExpired ? 0 : revision }
    })
    const later = new Map(result.laterRevisions?.map((one) => [keyNameOf(one.key), one.revision]))
    const results = writes.map(({ type, key }): KeyResult => {
      const revision = later.get(keyNameOf(key)) ?? result.revision
      return { type: type === 'delete' ? 'deleted' : 'written', revision }
    })
    const part = partOf(parts, { checks, writes }, results)
    this.#checkFree(parts, 'a batch', part)
    this.#applyParts(this.#of(command), [part])
  }

  #onChunk({ parts, result }: ExecutedCommand): void {
    if (result.type !== 'done') return
    for (const { key, revision } of result.laterRevisions ?? [])
      this.keys.renumber(keyNameOf(key), parts.chunkedRevision, revision)
  }

  /** The applied records of a restore count as single-key writes. */
  #onRestore(step: ExecutedCommand, { records }: Restore): void {
    if (step.result.type !== 'counted') return
    const { value: count, revision } = step.result
    for (const record of records.slice(0, count)) {
      const { key } = record
      if (record.type === 'put') {
        const paged = { expiresAt: record.expiresAt, pageSet: undefined, pages: [] }
        const put = { type: 'put', key, value: record.value, paged } as const
        this.#onWrite({ ...step, result: { type: 'written', revision } }, put)
      } else if (record.type === 'delete' && this.keys.revisionOf(keyNameOf(key)) > 0)
        this.#onWrite({ ...step, result: { type: 'deleted', revision } }, record)
    }
  }

  /** A prepared transaction counts as preceding the flush, although it may commit later. */
  #onFlush({ parts, command }: ExecutedCommand, { sections }: FlushSections): void {
    const name = transactionName(command)
    if (parts.isFinished(name)) return
    parts.end(name)
    for (const [key, section] of parts.redisKeys) {
      if (!sections.includes(section)) continue
      parts.onFlushed(key, this.keys.revisionOf(key))
      this.keys.remove(key)
    }
  }

  #onTransact(step: ExecutedCommand, operation: Of<'transact'>): void {
    const { command, result } = step
    const txn = this.#of(command)
    if (result.type !== 'transacted') {
      this.#onAnchorResult(txn, result)
      return
    }
    const all = operation.parts.map((work, i) =>
      partOf(this.#partsOf(work.group), work, result.votes[i]?.results ?? [])
    )
    if (txn.decision === 'committed') return
    if (txn.decision === 'aborted') fail(txn, 'was committed after it was aborted')
    txn.decision = 'committed'
    for (const work of operation.parts) this.#postponeExpiries(work)
    for (const [i, { group, writes }] of operation.parts.entries()) {
      const parts = this.#partsOf(group)
      const { replica, before } =
        step.shareOf(group) ?? fail(txn, `is committed without group ${group}`)
      if (parts.get(txn.name) !== undefined) fail(txn, `is applied twice in group ${group}`)
      if (hasOldRevision(command, writes, all[i] as Part, before))
        fail(txn, `has reused a revision of group ${group}`)
      this.#checkFree(parts, txn.name, all[i] as Part)
      if (i === 0) continue
      parts.end(txn.name)
      if (!operation.hasOneResult) checkOutcomeStored({ ...step, replica }, txn)
    }
    this.#applyParts(txn, all)
    for (const { group } of operation.parts) this.#expire(this.#partsOf(group))
  }

  #onCreate(step: ExecutedCommand, { others, work }: Of<'create'>): void {
    const txn = this.#of(step.command)
    if (step.result.type !== 'prepared') {
      this.#onAnchorResult(txn, step.result)
      return
    }
    if (txn.decision !== undefined) fail(txn, `was created after it was ${txn.decision}`)
    if (txn.isGone) fail(txn, 'was created after its anchor reported it as gone')
    txn.anchor = step.replica.group
    txn.others = others
    this.#onPrepare(step, work, step.result.vote)
  }

  #onPrepare({ parts, command }: ExecutedCommand, work: Work, vote: Vote): void {
    const name = transactionName(command)
    if (parts.isFinished(name)) {
      fail(this.#of(command), `was prepared in group ${parts.group} after it finished there`)
    }
    if (parts.get(name) !== undefined) return
    this.#postponeExpiries(work)
    const part = partOf(parts, work, vote.results)
    this.#checkFree(parts, name, part)
    parts.open(name, [part])
  }

  #postponeExpiries(work: Work): void {
    if (work.expiryTime === undefined) return
    const checks = work.checks.filter(({ type }) => type !== 'lock')
    for (const key of keysOfWork({ ...work, checks }))
      this.keys.postponeExpiry(keyNameOf(key), work.expiryTime)
  }

  #onCommit(step: ExecutedCommand): void {
    const { parts, command, result } = step
    const txn = this.#of(command)
    if (result.type !== 'transacted' || txn.decision !== undefined) {
      this.#onAnchorResult(txn, result)
      return
    }
    const groups = [parts, ...txn.others.map((group) => this.#partsOf(group))]
    const all = groups.flatMap((each) => {
      const part = each.get(txn.name)
      return part ?? fail(txn, `is committed without its part in group ${each.group}`)
    })
    txn.decision = 'committed'
    parts.end(txn.name)
    this.#applyParts(txn, all)
    checkOutcomeStored(step, txn)
  }

  #onPrepareRound({ command, result }: ExecutedCommand, { chains }: RoundStepOf<'prepare-round'>) {
    for (const { id, members = [] } of votedChains(command, chains, result)) {
      const txn = this.#of(id)
      txn.isChain = true
      for (const member of members) {
        for (const [work, { results }] of member.voted) {
          const parts = this.#partsOf(work.group)
          const earlier = parts.get(txn.name) ?? []
          const isRepeated = earlier.some((one) => this.#of(one.member ?? id) === this.#of(member))
          if (isRepeated || txn.decision === 'committed')
            fail(txn, `was prepared twice in group ${work.group}`)
          this.#postponeExpiries(work)
          const part = { ...partOf(parts, work, results), member }
          this.#checkFree(parts, txn.name, part)
          parts.open(txn.name, [...earlier, part])
        }
      }
    }
  }

  #onDecideRound(step: ExecutedCommand, { chains }: RoundStepOf<'decide-round'>): void {
    for (const { id, members } of votedChains(step.command, chains, step.result)) {
      const txn = this.#of(id)
      if (members && (txn.decision !== undefined || txn.isGone))
        fail(txn, `was committed after it was ${statusOf(txn)}`)
      txn.decision ??= members ? 'committed' : 'aborted'
      if (members === undefined) continue
      txn.others = members.flatMap(({ votes }) => votes.map(({ group }) => group))
      const applied = members.flatMap((member) => this.#onMemberCommitted(step, txn, member))
      for (const [group, parts] of this.#groups) {
        if (parts.get(txn.name)?.some((part) => !applied.includes(part)))
          fail(txn, `is decided without the vote of group ${group}`)
        this.#endIfResolved(step, id, group)
      }
    }
  }

  /** Returns the prepared parts of the member. */
  #onMemberCommitted(
    step: ExecutedCommand,
    chain: TransactionState,
    member: DecidedMember & { readonly voted: readonly (readonly [GroupWork, Vote])[] }
  ): readonly Part[] {
    const txn = this.#of(member)
    if (txn.decision !== undefined) fail(txn, `is in a round after it was ${txn.decision}`)
    txn.decision = 'committed'
    const shareOf = (group: GroupId) =>
      step.shareOf(group) ?? fail(txn, `is committed without group ${group}`)
    const local = member.voted.map(([work, { results }]) => {
      const parts = this.#partsOf(work.group)
      const part = partOf(parts, work, results)
      if (hasOldRevision(step.command, work.writes, part, shareOf(work.group).before))
        fail(txn, `has reused a revision of group ${work.group}`)
      this.#postponeExpiries(work)
      this.#checkFree(parts, txn.name, part)
      return part
    })
    const prepared = member.votes.map(({ group }) => {
      const all = this.#partsOf(group).get(chain.name)
      const own = all?.find((part) => part.member && this.#of(part.member) === txn)
      return own ?? fail(txn, `is committed without its part in group ${group}`)
    })
    this.#applyParts(txn, [...local, ...prepared])
    for (const { group } of member.parts) this.#expire(this.#partsOf(group))
    checkOutcomeStored({ ...step, replica: shareOf(member.anchor).replica }, txn, member)
    return prepared
  }

  /** The coordinator aborts a chain by leaving it out of DECIDE, so none may commit it later. */
  #onResolveRound(step: ExecutedCommand, { parts }: RoundStepOf<'resolve-round'>): void {
    for (const { group, seq, committed } of parts) {
      const id = { session: step.command.session, seq }
      const txn = this.#of(id)
      if (!committed) txn.decision ??= 'aborted'
      if (committed !== (txn.decision === 'committed'))
        fail(txn, `is resolved in group ${group} against its decision, ${statusOf(txn)}`)
      this.#endIfResolved(step, id, group)
    }
  }

  /** A step of a round passes over a partition that has left the log, or has pending chunks. */
  #endIfResolved({ shareOf }: ExecutedCommand, id: TransactionId, group: GroupId): void {
    const state = shareOf(group)?.replica.state
    const parts = this.#partsOf(group)
    if (state === undefined || state.transactions.part(id) !== undefined) return
    if (parts.get(transactionName(id)) === undefined) return
    parts.end(transactionName(id))
    this.#expire(parts)
  }

  /** DECIDE must satisfy the rules of both CREATE and COMMIT. */
  #onDecide(step: ExecutedCommand, { work, votes }: Of<'decide'>): void {
    const { command, result } = step
    const vote = result.type === 'transacted' ? result.votes[0] : undefined
    if (vote !== undefined && this.#of(command).decision === undefined) {
      const others = votes.map(({ group }) => group)
      for (const [group, parts] of this.#groups) {
        const isOmitted = !others.includes(group) && parts.get(transactionName(command))
        if (isOmitted) fail(this.#of(command), `is decided without the vote of group ${group}`)
      }
      this.#onCreate(
        { ...step, result: { type: 'prepared', vote } },
        { type: 'create', others, work }
      )
    }
    this.#onCommit(step)
  }

  #onAbort(step: ExecutedCommand): void {
    const { parts, command, result } = step
    const txn = this.#of(command)
    this.#onAnchorResult(txn, result)
    if (result.type === 'gone') txn.isGone = true
    else if (txn.isChain) {
      if (decisionIn(result) === 'aborted') checkOutcomeStored(step, txn)
    } else if (decisionIn(result) !== undefined && !parts.isFinished(txn.name)) {
      parts.end(txn.name)
      checkOutcomeStored(step, txn)
    }
  }

  #onResolve(step: ExecutedCommand, { committed }: Of<'resolve'>): void {
    const { replica, parts, command } = step
    const txn = this.#of(command)
    const isDecided = committed ? txn.decision === 'committed' : txn.decision === 'aborted'
    // Allow a late duplicate of an abort, even after the anchor group has forgotten the
    // transaction.
    const isLate = !committed && txn.isGone && parts.get(txn.name) === undefined
    const isUnknown = !committed && txn.isGone && txn.decision === undefined
    if (!(isDecided || isLate || isUnknown)) {
      const word = committed ? 'committed' : 'aborted'
      fail(txn, `is resolved in group ${parts.group} as ${word}, but is ${statusOf(txn)}`)
    }
    // A chain that is gone without a decision may never commit.
    if (isUnknown && txn.isChain) txn.decision = 'aborted'
    if (parts.get(txn.name) !== undefined) {
      parts.end(txn.name)
      if (!txn.isChain) checkOutcomeStored(step, txn)
    } else if (isOutcomeStored(replica, command)) parts.end(txn.name)
  }

  #onForget(id: TransactionId): void {
    const txn = this.#of(id)
    // An aborted transaction may be forgotten at any time (presumed abort).
    if (txn.decision !== 'committed') return
    for (const group of txn.others) {
      if (this.#partsOf(group).get(txn.name) === undefined) continue
      fail(txn, `was forgotten before it was resolved in group ${group}`)
    }
  }

  #onAnchorResult(txn: TransactionState, result: Result): void {
    const decision = decisionIn(result)
    if (decision === undefined) return
    txn.decision ??= decision === 'aborted' ? 'aborted' : undefined
    if (txn.decision !== decision) {
      fail(txn, `was reported by its anchor as ${decision}, but is ${statusOf(txn)}`)
    }
  }

  #applyParts(txn: TransactionState, parts: readonly Part[]): void {
    const reads: KeyRead[] = []
    for (const { key, holds } of parts.flatMap(({ checks }) => checks)) {
      const revision = this.keys.revisionOf(key)
      reads.push([key, revision])
      this.keys.observe([key, revision])
      if (holds(revision)) continue
      fail(txn, `was committed although a condition fails: ${key} has revision ${revision}`)
    }
    const changes = parts.flatMap((part) => part.changes)
    this.keys.record(changes)
    this.onCommitted?.({ reads, changes })
  }

  #checkFree(parts: Parts, name: string, part: Part): void {
    parts.noteRedisKeys(part)
    const conflict = parts.conflictOf(name, part)
    if (conflict === undefined) return
    const keys = [...part.written, ...part.checks.map(({ key }) => key)].join(', ')
    throw new Violation(
      `group ${parts.group}: ${name} accesses ${keys} in conflict with transaction ${conflict}`
    )
  }

  #partsOf(group: GroupId): Parts {
    let parts = this.#groups.get(group)
    if (parts === undefined) {
      parts = new Parts(group)
      this.#groups.set(group, parts)
    }
    return parts
  }

  #of(id: TransactionId): TransactionState {
    const name = transactionName(id)
    let txn = this.#transactions.get(name)
    if (txn === undefined) {
      txn = { name, decision: undefined, isGone: false, anchor: undefined, others: [] }
      this.#transactions.set(name, txn)
    }
    return txn
  }
}

/** Only a copier may take an earlier revision, and only the one that it names. */
function hasOldRevision(
  { barrier }: Command,
  writes: Work['writes'],
  { changes }: Part,
  counter: number
): boolean {
  const named = new Map<string, number | undefined>()
  if (barrier !== undefined && isSealBarrier(barrier)) {
    for (const write of writes)
      if (write.type === 'put') named.set(keyNameOf(write.key), write.copied?.revision)
  }
  return changes.some(({ key, revision }) => revision <= counter && revision !== named.get(key))
}

/** All chunks take effect with the command that stores them. They list no revisions. */
function asOneBatch({ chunks, index, counter, answers }: StoreChunks): StoreBatch {
  const writes = chunks.flatMap((chunk) => CHUNK.decode(chunk).writes)
  const reads = [ONLY_IF_UNCHANGED]
  return { type: 'store-batch', index, counter, reads, writes, revisions: [], answers }
}

function checkStatus(
  txn: TransactionState,
  status: TransactionStatus,
  before: Decision | undefined
): void {
  const isTrue = status === 'pending' ? before === undefined : status === txn.decision
  if (status === 'unknown' || isTrue) return
  fail(txn, `was reported to a read as ${status}, but is ${statusOf(txn)}`)
}

/**
 * Checks that the session stores the transaction's outcome, so that retries can find it. The check
 * runs only at the deciding entry, because later entries may evict the session.
 */
function checkOutcomeStored(
  { replica, command, isFollowed }: ExecutedCommand,
  txn: TransactionState,
  id: TransactionId = command
): void {
  if (isFollowed || isOutcomeStored(replica, id)) return
  fail(txn, `is ${statusOf(txn)}, but group ${replica.group} did not store the outcome`)
}

const isOutcomeStored = ({ state }: ReplicaState, { session, seq }: TransactionId): boolean =>
  state.lookup(session, seq) !== undefined

function decisionIn(result: Result): Decision | undefined {
  switch (result.type) {
    case 'transacted':
      return 'committed'
    case 'aborted':
    // `known` means that the idempotency key was already used, so this transaction did not run.
    case 'known':
    case 'not-run':
      return 'aborted'
    case 'ended':
      return result.committed ? 'committed' : 'aborted'
    default:
      return undefined
  }
}

const statusOf = ({ decision, isGone }: TransactionState): string =>
  decision ?? (isGone ? 'gone' : 'undecided')

function fail({ name }: TransactionState, what: string): never {
  throw new Violation(`transaction ${name} ${what}`)
}
