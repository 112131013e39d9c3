import { type Command, decodeCommand, sessionOf } from '../../protocol/command.ts'
import { type GroupId, SYSTEM_GROUP } from '../../protocol/ids.ts'
import type { DataOperation } from '../../protocol/key-operation.ts'
import type { KeyResult, Result, Vote } from '../../protocol/result.ts'
import type {
  Check,
  TransactionId,
  TransactionOperation,
  Work
} from '../../protocol/transaction.ts'
import type { Entry, Index } from '../../raft/types.ts'
import type { IntentResolver, TransactionStatus } from '../../replication/intent-waits.ts'
import { decodeBody } from '../../state/log-entry.ts'
import { transactionName } from '../../state/row-keys.ts'
import type { ApplyResult, StateMachine } from '../../state/state-machine.ts'
import { Violation } from '../violation.ts'

type Decision = 'committed' | 'aborted'

/** What is known of one transaction over several groups. */
interface TransactionState {
  readonly name: string
  decision: Decision | undefined
  /** Its anchor said that it knows nothing of it: then it never will. */
  isGone: boolean
  anchor: GroupId | undefined
  others: readonly GroupId[]
}

/** A replica, as far as it is looked at. */
interface ReplicaState {
  readonly group: GroupId
  readonly state: Pick<StateMachine, 'counter' | 'lookup'>
}

/** One command that a replica ran, the first of all. */
interface ExecutedCommand {
  readonly replica: ReplicaState
  readonly parts: Parts
  readonly command: Command
  readonly result: Result
  /** Where the counter stood before its entry: what it changed has a higher revision. */
  readonly before: number
  /** By commands of others in its entry, which may have taken the place of its session. */
  readonly isFollowed: boolean
}

/** Of operations of one type. */
type Of<Type extends TransactionOperation['type']> = Extract<TransactionOperation, { type: Type }>

/**
 * Transactions happen whole, at one moment, and once (docs/transactions.md, its rules): one place
 * decides, once; who is decided, refused or unknown is not prepared again; COMMIT has the parts of
 * all, RESOLVE says what was decided, FORGET comes last; what a part holds nobody changes; what a
 * transaction relies on stands when it commits; what became of it can be found. Seen by what the
 * commands answered to the first replica that ran them, so at the first wrong step.
 */
export class TransactionInvariants {
  readonly keys = new KeyHistories()
  readonly #groups = new Map<GroupId, Parts>()
  readonly #transactions = new Map<string, TransactionState>()
  /** A replica with another state than it should have ran ahead: nothing is claimed any more. */
  #isDisabled = false

  /** `replica` ran this entry, and its commands answered this. `isSound`: see EffectsOracle. */
  onExecuted(
    replica: ReplicaState,
    { index, kind, data }: Entry,
    { answers, isIntact }: { readonly answers: readonly ApplyResult[]; readonly isIntact: boolean }
  ): void {
    const { group, state } = replica
    const parts = this.#partsOf(group)
    if (group === SYSTEM_GROUP || index <= parts.checkedIndex) return
    parts.checkedIndex = index
    if (!isIntact) this.#isDisabled = true
    const before = parts.counter
    parts.counter = state.counter
    if (this.#isDisabled || kind !== 'command') return
    const { commands } = decodeBody(data)
    answers.forEach((answer, i) => {
      if (answer.type !== 'result') return
      const command = decodeCommand(commands[i] as Uint8Array)
      const isFollowed = commands.slice(i + 1).some((next) => sessionOf(next) !== command.session)
      this.#checkStep({ replica, parts, command, result: answer.result, before, isFollowed })
    })
  }

  /** A moment to begin a read at. */
  beginRead(): number {
    return this.keys.now()
  }

  /** A caller was shown this by strong reads, as what stood at one moment after `asked`. */
  checkRead(checkRead: Parameters<KeyHistories['checkRead']>[0], startedAt: number): void {
    if (!this.#isDisabled) this.keys.checkRead(checkRead, startedAt)
  }

  /** A caller was told what became of its transaction. */
  onOutcome(id: TransactionId, decision: Decision): void {
    const txn = this.#of(id)
    if (this.#isDisabled || txn.decision === decision) return
    if (decision === 'aborted' && txn.decision === undefined) txn.decision = 'aborted'
    else fail(txn, `its caller is told that it is ${decision}, and it is ${statusOf(txn)}`)
  }

  /** Whoever asks is told what was decided when it asked, or since. */
  wrapResolver(resolver: IntentResolver): IntentResolver {
    return {
      pushAfterMs: resolver.pushAfterMs,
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
    switch (operation.type) {
      case 'put':
      case 'delete':
      case 'increment':
      case 'touch':
        this.#onWrite(step, operation)
        return
      case 'once':
        this.#onWrite(step, operation.operation)
        return
      case 'transact':
        this.#onTransact(step, operation)
        return
      case 'create':
        this.#onCreate(step, operation)
        return
      case 'prepare':
        if (step.result.type === 'prepared') this.#onPrepare(step, operation.work, step.result.vote)
        else if (step.result.type === 'aborted') step.parts.end(transactionName(step.command))
        return
      case 'commit':
        this.#onCommit(step)
        return
      case 'abort':
        this.#onAbort(step)
        return
      case 'resolve':
        this.#onResolve(step, operation)
        return
      case 'forget':
        for (const id of operation.transactions) this.#onForget(id)
        return
      default:
        return
    }
  }

  /** A change of one key, unless `ran` is a copy that was answered as the first one. */
  #onWrite({ parts, command, result, before }: ExecutedCommand, operation: DataOperation): void {
    const change = changeOf(operation, result as KeyResult)
    if (change === undefined || change.revision <= before) return
    if (this.keys.isKnown(change)) return
    const part: Part = { checks: [], changes: [change], written: new Set([change.key]) }
    this.#checkFree(parts, transactionName(command), part)
    this.keys.record(part.changes)
  }

  /** All of it in one group. */
  #onTransact(
    { parts, command, result, before }: ExecutedCommand,
    operation: Of<'transact'>
  ): void {
    const txn = this.#of(command)
    const [work] = operation.parts
    if (result.type !== 'transacted' || work === undefined) {
      this.#onAnchorResult(txn, result)
      return
    }
    const part = partOf(work, result.votes[0]?.results ?? [])
    const isCopy = part.changes.some(({ revision }) => revision <= before)
    if (isCopy || txn.decision === 'committed') return
    if (txn.decision === 'aborted') fail(txn, 'is committed, and was aborted')
    txn.decision = 'committed'
    this.#checkFree(parts, txn.name, part)
    this.#applyParts(txn, [part])
  }

  #onCreate(step: ExecutedCommand, { others, work }: Of<'create'>): void {
    const txn = this.#of(step.command)
    if (step.result.type !== 'prepared') {
      this.#onAnchorResult(txn, step.result)
      return
    }
    if (txn.decision !== undefined) fail(txn, `is created, and was ${txn.decision}`)
    if (txn.isGone) fail(txn, 'is created, and its anchor had said that it is gone')
    txn.anchor = step.replica.group
    txn.others = others
    this.#onPrepare(step, work, step.result.vote)
  }

  #onPrepare({ parts, command }: ExecutedCommand, work: Work, vote: Vote): void {
    const name = transactionName(command)
    if (parts.isFinished(name)) {
      fail(this.#of(command), `is prepared in group ${parts.group}, and was over there`)
    }
    if (parts.get(name) !== undefined) return
    const part = partOf(work, vote.results)
    this.#checkFree(parts, name, part)
    parts.open(name, part)
  }

  #onCommit(step: ExecutedCommand): void {
    const { parts, command, result } = step
    const txn = this.#of(command)
    if (result.type !== 'transacted' || txn.decision !== undefined) {
      this.#onAnchorResult(txn, result)
      return
    }
    const groups = [parts, ...txn.others.map((group) => this.#partsOf(group))]
    const all = groups.map((each) => {
      const part = each.get(txn.name)
      return part ?? fail(txn, `is committed without its part in group ${each.group}`)
    })
    txn.decision = 'committed'
    parts.end(txn.name)
    this.#applyParts(txn, all)
    checkOutcomeStored(step, txn)
  }

  #onAbort(step: ExecutedCommand): void {
    const { parts, command, result } = step
    const txn = this.#of(command)
    this.#onAnchorResult(txn, result)
    if (result.type === 'gone') txn.isGone = true
    else if (decisionIn(result) !== undefined && !parts.isFinished(txn.name)) {
      parts.end(txn.name)
      checkOutcomeStored(step, txn)
    }
  }

  #onResolve(step: ExecutedCommand, { committed }: Of<'resolve'>): void {
    const { replica, parts, command } = step
    const txn = this.#of(command)
    const isDecided = committed ? txn.decision === 'committed' : txn.decision === 'aborted'
    // Where its anchor knows nothing of it any more, all that is there is a late copy.
    const isLate = !committed && txn.isGone && parts.get(txn.name) === undefined
    const isUnknown = !committed && txn.isGone && txn.decision === undefined
    if (!(isDecided || isLate || isUnknown)) {
      const word = committed ? 'committed' : 'aborted'
      fail(txn, `is resolved in group ${parts.group} as ${word}, and it is ${statusOf(txn)}`)
    }
    if (parts.get(txn.name) !== undefined) {
      parts.end(txn.name)
      checkOutcomeStored(step, txn)
    } else if (isOutcomeStored(replica, command)) parts.end(txn.name)
  }

  #onForget(id: TransactionId): void {
    const txn = this.#of(id)
    // Of what was aborted nobody has to know: that is what those hear who ask later.
    if (txn.decision !== 'committed') return
    for (const group of txn.others) {
      if (this.#partsOf(group).get(txn.name) === undefined) continue
      fail(txn, `is forgotten, and is not resolved in group ${group}`)
    }
  }

  /** Something that its anchor says of it. */
  #onAnchorResult(txn: TransactionState, result: Result): void {
    const decision = decisionIn(result)
    if (decision === undefined) return
    txn.decision ??= decision === 'aborted' ? 'aborted' : undefined
    if (txn.decision !== decision) {
      fail(txn, `is said to be ${decision} by its anchor, and it is ${statusOf(txn)}`)
    }
  }

  #applyParts(txn: TransactionState, parts: readonly Part[]): void {
    for (const { key, holds } of parts.flatMap(({ checks }) => checks)) {
      const revision = this.keys.revisionOf(key)
      if (revision === undefined || holds(revision)) continue
      fail(txn, `is committed, and what it relies on does not hold: ${key} has ${revision}`)
    }
    this.keys.record(parts.flatMap(({ changes }) => changes))
  }

  #checkFree(parts: Parts, name: string, part: Part): void {
    const conflict = parts.conflictOf(name, part)
    if (conflict === undefined) return
    const keys = [...part.written, ...part.checks.map(({ key }) => key)].join(', ')
    throw new Violation(
      `group ${parts.group}: ${name} takes ${keys}, of which transaction ${conflict} holds some`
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

function checkStatus(
  txn: TransactionState,
  status: TransactionStatus,
  before: Decision | undefined
): void {
  const isTrue = status === 'pending' ? before === undefined : status === txn.decision
  if (status === 'unknown' || isTrue) return
  fail(txn, `is said to be ${status} to a read, and it is ${statusOf(txn)}`)
}

/**
 * Whoever asks again, or comes late, must find what became of it. Asked of the entry that decides:
 * later ones may give the place of its session to another, and then its copies do not run.
 */
function checkOutcomeStored(
  { replica, command, isFollowed }: ExecutedCommand,
  txn: TransactionState
): void {
  if (isFollowed || isOutcomeStored(replica, command)) return
  fail(txn, `is ${statusOf(txn)}, and group ${replica.group} does not remember`)
}

const isOutcomeStored = ({ state }: ReplicaState, { session, seq }: TransactionId): boolean =>
  state.lookup(session, seq) !== undefined

function decisionIn(result: Result): Decision | undefined {
  switch (result.type) {
    case 'transacted':
      return 'committed'
    case 'aborted':
    // Its idempotency key has another answer: under this name nothing is run.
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

/** What a check is about, as far as it can be held against revisions. */
export interface KeyCheck {
  readonly key: string
  /** Whether it holds for a key of this revision; 0: there is none. */
  holds(revision: number): boolean
}

/** What one transaction relies on and changes in one group. */
export interface Part {
  readonly checks: readonly KeyCheck[]
  readonly changes: readonly KeyChange[]
  /** Also those that it leaves as they are. */
  readonly written: ReadonlySet<string>
}

/** What the transactions of one group hold there. */
export class Parts {
  /** Entries up to here have been looked at. */
  checkedIndex: Index = 0
  /** Where the counter of revisions stood then. */
  counter = 0
  readonly group: GroupId
  readonly #open = new Map<string, Part>()
  /** Refused, or decided here. */
  readonly #finished = new Set<string>()

  constructor(group: GroupId) {
    this.group = group
  }

  isFinished(name: string): boolean {
    return this.#finished.has(name)
  }

  get(name: string): Part | undefined {
    return this.#open.get(name)
  }

  open(name: string, part: Part): void {
    this.#open.set(name, part)
  }

  end(name: string): void {
    this.#open.delete(name)
    this.#finished.add(name)
  }

  /** Another transaction that holds a key which `part` relies on or changes. */
  conflictOf(name: string, { checks, written }: Part): string | undefined {
    for (const [other, held] of this.#open) {
      if (other === name) continue
      for (const { key } of checks) if (held.written.has(key)) return other
      for (const key of written) if (isHeld(held, key)) return other
    }
    return undefined
  }
}

const isHeld = ({ checks, written }: Part, key: string): boolean =>
  written.has(key) || checks.some((check) => check.key === key)

export const keyNameOf = (key: Uint8Array): string =>
  Buffer.prototype.latin1Slice.call(key, 0, key.length)

/** `results`: of its writes, in their order. */
export function partOf({ checks, writes }: Work, results: readonly KeyResult[]): Part {
  const changes = new Map<string, KeyChange>()
  writes.forEach((operation, i) => {
    const result = results[i]
    const change = result === undefined ? undefined : changeOf(operation, result)
    if (change !== undefined) changes.set(change.key, change)
  })
  return {
    // Those of locks: see oracle-locks.ts.
    checks: checks.filter(({ type }) => type !== 'lock').map(checkOf),
    changes: [...changes.values()],
    written: new Set(writes.map(({ key }) => keyNameOf(key)))
  }
}

/** Undefined: it left the key as it was. */
export function changeOf(operation: DataOperation, result: KeyResult): KeyChange | undefined {
  const key = keyNameOf(operation.key)
  switch (result.type) {
    case 'written':
    case 'counted': {
      const { revision } = result
      const hasTtl = 'ttlMs' in operation && operation.ttlMs !== undefined
      return { key, revision, exists: true, hasTtl }
    }
    case 'deleted':
      return { key, revision: result.revision, exists: false, hasTtl: false }
    default:
      return undefined
  }
}

function checkOf(check: Check): KeyCheck {
  const key = keyNameOf(check.key)
  switch (check.type) {
    case 'revision':
      return { key, holds: (revision) => revision === check.revision }
    case 'exists':
      return { key, holds: (revision) => revision > 0 === check.exists }
    default:
      return { key, holds: (revision) => revision > 0 }
  }
}

/** What a key was from one moment on, until it was something else. */
interface Version {
  readonly at: number
  /** That of its record or, where it is gone, of what deleted it; 0: it never was. */
  readonly revision: number
  readonly exists: boolean
}

/** What a change left under a key. */
export interface KeyChange {
  readonly key: string
  readonly revision: number
  readonly exists: boolean
  /** It may be over by the time alone: of such a key nothing is claimed. */
  readonly hasTtl: boolean
}

/** Of one read: the revision it showed; 0: there is no such key. */
export type KeyRead = readonly [key: string, revision: number]

const NEVER: Version = { at: 0, revision: 0, exists: false }

/**
 * What each key was and when: from the moment on at which the first replica applied what made it
 * so, for all keys of a transaction that at which its COMMIT was. Before it nobody may see the
 * change, and whoever begins to read after it must. Moments are counted, not measured.
 */
export class KeyHistories {
  readonly #versions = new Map<string, Version[]>()
  readonly #withTtl = new Set<string>()
  #moment = 0

  /** A moment later than all before. */
  now(): number {
    return ++this.#moment
  }

  /** All of it became so at one moment. */
  record(changes: readonly KeyChange[]): void {
    const at = this.now()
    for (const { key, revision, exists, hasTtl } of changes) {
      if (hasTtl) this.#withTtl.add(key)
      const versions = this.#of(key)
      const before = (versions.at(-1) as Version).revision
      if (revision <= before) {
        throw new Violation(`${key} has revision ${revision} now, and had ${before} before`)
      }
      versions.push({ at, revision, exists })
    }
  }

  /** Whether it happened already. */
  isKnown({ key, revision }: KeyChange): boolean {
    return this.#of(key).some((version) => version.revision === revision)
  }

  /** The revision of `key` now; 0: there is none. Undefined: nothing is claimed of it. */
  revisionOf(key: string): number | undefined {
    if (this.#withTtl.has(key)) return undefined
    const { revision, exists } = this.#of(key).at(-1) as Version
    return exists ? revision : 0
  }

  /** Somebody who had asked at `asked` is shown this, as what stood at one moment. */
  checkRead(checkRead: readonly KeyRead[], startedAt: number): void {
    const checked = checkRead.filter(([key]) => !this.#withTtl.has(key))
    const spans = checked.map((one) => this.#spansOf(one, startedAt))
    const starts = [startedAt, ...spans.flatMap((some) => some.map(([from]) => from))]
    const isWithin = (moment: number): boolean =>
      spans.every((some) => some.some(([from, to]) => from <= moment && moment < to))
    if (starts.some(isWithin)) return
    const [alone] = checked.filter((_, i) => spans[i]?.length === 0)
    if (alone !== undefined) throw new Violation(this.#describeBadRead(alone))
    const all = checked.map(([key, revision]) => `${key} at ${revision}`).join(', ')
    throw new Violation(
      `a snapshot shows ${all}, which never stood together since it was asked for`
    )
  }

  /** When, from `asked` on, the key was what is shown. */
  #spansOf([key, revision]: KeyRead, startedAt: number): (readonly [from: number, to: number])[] {
    const versions = this.#of(key)
    return versions.flatMap((version, i) => {
      const to = versions[i + 1]?.at ?? Number.POSITIVE_INFINITY
      const is = version.exists ? version.revision : 0
      return is === revision && to > startedAt
        ? [[Math.max(version.at, startedAt), to] as const]
        : []
    })
  }

  #describeBadRead([key, revision]: KeyRead): string {
    const versions = this.#of(key)
    const what = revision === 0 ? 'nothing' : `revision ${revision}`
    const was = versions.some((one) => (one.exists ? one.revision : 0) === revision)
    const now = versions.at(-1) as Version
    const last = `${now.exists ? 'revision' : 'deleted as'} ${now.revision}`
    return was
      ? `a strong read shows ${what} under ${key}, which was over when it was asked for (${last})`
      : `a strong read shows ${what} under ${key}, which nobody has committed (${last})`
  }

  #of(key: string): Version[] {
    let versions = this.#versions.get(key)
    if (versions === undefined) {
      versions = [NEVER]
      this.#versions.set(key, versions)
    }
    return versions
  }
}
