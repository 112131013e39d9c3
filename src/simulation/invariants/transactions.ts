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
interface Known {
  readonly name: string
  decision: Decision | undefined
  /** Its anchor said that it knows nothing of it: then it never will. */
  isGone: boolean
  anchor: GroupId | undefined
  others: readonly GroupId[]
}

/** A replica, as far as it is looked at. */
interface Seen {
  readonly group: GroupId
  readonly state: Pick<StateMachine, 'counter' | 'lookup'>
}

/** One command that a replica ran, the first of all. */
interface Ran {
  readonly replica: Seen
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
export class TransactionsOracle {
  readonly keys = new KeyHistories()
  readonly #groups = new Map<GroupId, Parts>()
  readonly #known = new Map<string, Known>()
  /** A replica with another state than it should have ran ahead: nothing is claimed any more. */
  #isBlind = false

  /** `replica` ran this entry, and its commands answered this. `isSound`: see EffectsOracle. */
  ran(
    replica: Seen,
    { index, kind, data }: Entry,
    { answers, isSound }: { readonly answers: readonly ApplyResult[]; readonly isSound: boolean }
  ): void {
    const { group, state } = replica
    const parts = this.#partsOf(group)
    if (group === SYSTEM_GROUP || index <= parts.ran) return
    parts.ran = index
    if (!isSound) this.#isBlind = true
    const before = parts.counter
    parts.counter = state.counter
    if (this.#isBlind || kind !== 'command') return
    const { commands } = decodeBody(data)
    answers.forEach((answer, i) => {
      if (answer.type !== 'result') return
      const command = decodeCommand(commands[i] as Uint8Array)
      const isFollowed = commands.slice(i + 1).some((next) => sessionOf(next) !== command.session)
      this.#ran({ replica, parts, command, result: answer.result, before, isFollowed })
    })
  }

  /** A moment to begin a read at. */
  asks(): number {
    return this.keys.now()
  }

  /** A caller was shown this by strong reads, as what stood at one moment after `asked`. */
  shown(shown: Parameters<KeyHistories['shown']>[0], asked: number): void {
    if (!this.#isBlind) this.keys.shown(shown, asked)
  }

  /** A caller was told what became of its transaction. */
  told(id: TransactionId, decision: Decision): void {
    const known = this.#of(id)
    if (this.#isBlind || known.decision === decision) return
    if (decision === 'aborted' && known.decision === undefined) known.decision = 'aborted'
    else fail(known, `its caller is told that it is ${decision}, and it is ${wordOf(known)}`)
  }

  /** Whoever asks is told what was decided when it asked, or since. */
  inquires(inquiries: IntentResolver): IntentResolver {
    return {
      pushAfterMs: inquiries.pushAfterMs,
      push: (ref, group) => inquiries.push(ref, group),
      queryStatus: (ref, hear) => {
        const known = this.#of(ref)
        const before = known.decision
        inquiries.queryStatus(ref, (fate) => {
          if (!this.#isBlind) checkFate(known, fate, before)
          hear(fate)
        })
      }
    }
  }

  #ran(ran: Ran): void {
    const { operation } = ran.command
    switch (operation.type) {
      case 'put':
      case 'delete':
      case 'increment':
      case 'touch':
        this.#changed(ran, operation)
        return
      case 'once':
        this.#changed(ran, operation.operation)
        return
      case 'transact':
        this.#transacted(ran, operation)
        return
      case 'create':
        this.#created(ran, operation)
        return
      case 'prepare':
        if (ran.result.type === 'prepared') this.#prepared(ran, operation.work, ran.result.vote)
        else if (ran.result.type === 'aborted') ran.parts.end(transactionName(ran.command))
        return
      case 'commit':
        this.#committed(ran)
        return
      case 'abort':
        this.#aborted(ran)
        return
      case 'resolve':
        this.#resolved(ran, operation)
        return
      case 'forget':
        for (const id of operation.transactions) this.#forgotten(id)
        return
      default:
        return
    }
  }

  /** A change of one key, unless `ran` is a copy that was answered as the first one. */
  #changed({ parts, command, result, before }: Ran, operation: DataOperation): void {
    const change = changeOf(operation, result as KeyResult)
    if (change === undefined || change.revision <= before) return
    if (this.keys.isKnown(change)) return
    const part: Part = { checks: [], changes: [change], written: new Set([change.key]) }
    this.#checkFree(parts, transactionName(command), part)
    this.keys.changed(part.changes)
  }

  /** All of it in one group. */
  #transacted({ parts, command, result, before }: Ran, operation: Of<'transact'>): void {
    const known = this.#of(command)
    const [work] = operation.parts
    if (result.type !== 'transacted' || work === undefined) {
      this.#heard(known, result)
      return
    }
    const part = partOf(work, result.votes[0]?.results ?? [])
    const isCopy = part.changes.some(({ revision }) => revision <= before)
    if (isCopy || known.decision === 'committed') return
    if (known.decision === 'aborted') fail(known, 'is committed, and was aborted')
    known.decision = 'committed'
    this.#checkFree(parts, known.name, part)
    this.#takesEffect(known, [part])
  }

  #created(ran: Ran, { others, work }: Of<'create'>): void {
    const known = this.#of(ran.command)
    if (ran.result.type !== 'prepared') {
      this.#heard(known, ran.result)
      return
    }
    if (known.decision !== undefined) fail(known, `is created, and was ${known.decision}`)
    if (known.isGone) fail(known, 'is created, and its anchor had said that it is gone')
    known.anchor = ran.replica.group
    known.others = others
    this.#prepared(ran, work, ran.result.vote)
  }

  #prepared({ parts, command }: Ran, work: Work, vote: Vote): void {
    const name = transactionName(command)
    if (parts.isOver(name)) {
      fail(this.#of(command), `is prepared in group ${parts.group}, and was over there`)
    }
    if (parts.get(name) !== undefined) return
    const part = partOf(work, vote.results)
    this.#checkFree(parts, name, part)
    parts.open(name, part)
  }

  #committed(ran: Ran): void {
    const { parts, command, result } = ran
    const known = this.#of(command)
    if (result.type !== 'transacted' || known.decision !== undefined) {
      this.#heard(known, result)
      return
    }
    const groups = [parts, ...known.others.map((group) => this.#partsOf(group))]
    const all = groups.map((each) => {
      const part = each.get(known.name)
      return part ?? fail(known, `is committed without its part in group ${each.group}`)
    })
    known.decision = 'committed'
    parts.end(known.name)
    this.#takesEffect(known, all)
    checkKept(ran, known)
  }

  #aborted(ran: Ran): void {
    const { parts, command, result } = ran
    const known = this.#of(command)
    this.#heard(known, result)
    if (result.type === 'gone') known.isGone = true
    else if (decisionIn(result) !== undefined && !parts.isOver(known.name)) {
      parts.end(known.name)
      checkKept(ran, known)
    }
  }

  #resolved(ran: Ran, { committed }: Of<'resolve'>): void {
    const { replica, parts, command } = ran
    const known = this.#of(command)
    const isDecided = committed ? known.decision === 'committed' : known.decision === 'aborted'
    // Where its anchor knows nothing of it any more, all that is there is a late copy.
    const isLate = !committed && known.isGone && parts.get(known.name) === undefined
    const isUnknown = !committed && known.isGone && known.decision === undefined
    if (!(isDecided || isLate || isUnknown)) {
      const word = committed ? 'committed' : 'aborted'
      fail(known, `is resolved in group ${parts.group} as ${word}, and it is ${wordOf(known)}`)
    }
    if (parts.get(known.name) !== undefined) {
      parts.end(known.name)
      checkKept(ran, known)
    } else if (isKept(replica, command)) parts.end(known.name)
  }

  #forgotten(id: TransactionId): void {
    const known = this.#of(id)
    // Of what was aborted nobody has to know: that is what those hear who ask later.
    if (known.decision !== 'committed') return
    for (const group of known.others) {
      if (this.#partsOf(group).get(known.name) === undefined) continue
      fail(known, `is forgotten, and is not resolved in group ${group}`)
    }
  }

  /** Something that its anchor says of it. */
  #heard(known: Known, result: Result): void {
    const decision = decisionIn(result)
    if (decision === undefined) return
    known.decision ??= decision === 'aborted' ? 'aborted' : undefined
    if (known.decision !== decision) {
      fail(known, `is said to be ${decision} by its anchor, and it is ${wordOf(known)}`)
    }
  }

  #takesEffect(known: Known, parts: readonly Part[]): void {
    for (const { key, holds } of parts.flatMap(({ checks }) => checks)) {
      const revision = this.keys.revisionOf(key)
      if (revision === undefined || holds(revision)) continue
      fail(known, `is committed, and what it relies on does not hold: ${key} has ${revision}`)
    }
    this.keys.changed(parts.flatMap(({ changes }) => changes))
  }

  #checkFree(parts: Parts, name: string, part: Part): void {
    const rival = parts.rivalOf(name, part)
    if (rival === undefined) return
    const keys = [...part.written, ...part.checks.map(({ key }) => key)].join(', ')
    throw new Violation(
      `group ${parts.group}: ${name} takes ${keys}, of which transaction ${rival} holds some`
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

  #of(id: TransactionId): Known {
    const name = transactionName(id)
    let known = this.#known.get(name)
    if (known === undefined) {
      known = { name, decision: undefined, isGone: false, anchor: undefined, others: [] }
      this.#known.set(name, known)
    }
    return known
  }
}

function checkFate(known: Known, fate: TransactionStatus, before: Decision | undefined): void {
  const isTrue = fate === 'pending' ? before === undefined : fate === known.decision
  if (fate === 'unknown' || isTrue) return
  fail(known, `is said to be ${fate} to a read, and it is ${wordOf(known)}`)
}

/**
 * Whoever asks again, or comes late, must find what became of it. Asked of the entry that decides:
 * later ones may give the place of its session to another, and then its copies do not run.
 */
function checkKept({ replica, command, isFollowed }: Ran, known: Known): void {
  if (isFollowed || isKept(replica, command)) return
  fail(known, `is ${wordOf(known)}, and group ${replica.group} does not remember`)
}

const isKept = ({ state }: Seen, { session, seq }: TransactionId): boolean =>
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

const wordOf = ({ decision, isGone }: Known): string => decision ?? (isGone ? 'gone' : 'undecided')

function fail({ name }: Known, what: string): never {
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
  ran: Index = 0
  /** Where the counter of revisions stood then. */
  counter = 0
  readonly group: GroupId
  readonly #open = new Map<string, Part>()
  /** Refused, or decided here. */
  readonly #over = new Set<string>()

  constructor(group: GroupId) {
    this.group = group
  }

  isOver(name: string): boolean {
    return this.#over.has(name)
  }

  get(name: string): Part | undefined {
    return this.#open.get(name)
  }

  open(name: string, part: Part): void {
    this.#open.set(name, part)
  }

  end(name: string): void {
    this.#open.delete(name)
    this.#over.add(name)
  }

  /** Another transaction that holds a key which `part` relies on or changes. */
  rivalOf(name: string, { checks, written }: Part): string | undefined {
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
      const isFading = 'ttlMs' in operation && operation.ttlMs !== undefined
      return { key, revision, isThere: true, isFading }
    }
    case 'deleted':
      return { key, revision: result.revision, isThere: false, isFading: false }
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
  readonly isThere: boolean
}

/** What a change left under a key. */
export interface KeyChange {
  readonly key: string
  readonly revision: number
  readonly isThere: boolean
  /** It may be over by the time alone: of such a key nothing is claimed. */
  readonly isFading: boolean
}

/** Of one read: the revision it showed; 0: there is no such key. */
export type Shown = readonly [key: string, revision: number]

const NEVER: Version = { at: 0, revision: 0, isThere: false }

/**
 * What each key was and when: from the moment on at which the first replica applied what made it
 * so, for all keys of a transaction that at which its COMMIT was. Before it nobody may see the
 * change, and whoever begins to read after it must. Moments are counted, not measured.
 */
export class KeyHistories {
  readonly #versions = new Map<string, Version[]>()
  readonly #fading = new Set<string>()
  #moment = 0

  /** A moment later than all before. */
  now(): number {
    return ++this.#moment
  }

  /** All of it became so at one moment. */
  changed(changes: readonly KeyChange[]): void {
    const at = this.now()
    for (const { key, revision, isThere, isFading } of changes) {
      if (isFading) this.#fading.add(key)
      const versions = this.#of(key)
      const before = (versions.at(-1) as Version).revision
      if (revision <= before) {
        throw new Violation(`${key} has revision ${revision} now, and had ${before} before`)
      }
      versions.push({ at, revision, isThere })
    }
  }

  /** Whether it happened already. */
  isKnown({ key, revision }: KeyChange): boolean {
    return this.#of(key).some((version) => version.revision === revision)
  }

  /** The revision of `key` now; 0: there is none. Undefined: nothing is claimed of it. */
  revisionOf(key: string): number | undefined {
    if (this.#fading.has(key)) return undefined
    const { revision, isThere } = this.#of(key).at(-1) as Version
    return isThere ? revision : 0
  }

  /** Somebody who had asked at `asked` is shown this, as what stood at one moment. */
  shown(shown: readonly Shown[], asked: number): void {
    const claimed = shown.filter(([key]) => !this.#fading.has(key))
    const spans = claimed.map((one) => this.#spansOf(one, asked))
    const starts = [asked, ...spans.flatMap((some) => some.map(([from]) => from))]
    const isWithin = (moment: number): boolean =>
      spans.every((some) => some.some(([from, to]) => from <= moment && moment < to))
    if (starts.some(isWithin)) return
    const [alone] = claimed.filter((_, i) => spans[i]?.length === 0)
    if (alone !== undefined) throw new Violation(this.#accusation(alone))
    const all = claimed.map(([key, revision]) => `${key} at ${revision}`).join(', ')
    throw new Violation(
      `a snapshot shows ${all}, which never stood together since it was asked for`
    )
  }

  /** When, from `asked` on, the key was what is shown. */
  #spansOf([key, revision]: Shown, asked: number): (readonly [from: number, to: number])[] {
    const versions = this.#of(key)
    return versions.flatMap((version, i) => {
      const to = versions[i + 1]?.at ?? Number.POSITIVE_INFINITY
      const is = version.isThere ? version.revision : 0
      return is === revision && to > asked ? [[Math.max(version.at, asked), to] as const] : []
    })
  }

  #accusation([key, revision]: Shown): string {
    const versions = this.#of(key)
    const what = revision === 0 ? 'nothing' : `revision ${revision}`
    const was = versions.some((one) => (one.isThere ? one.revision : 0) === revision)
    const now = versions.at(-1) as Version
    const last = `${now.isThere ? 'revision' : 'deleted as'} ${now.revision}`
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
