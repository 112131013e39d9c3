import type { Model } from './explore.ts'
import {
  ABSENT,
  begin,
  type Cell,
  explains,
  finish,
  groupOf,
  initialState,
  type Key,
  keysOf,
  type Observation,
  type Plan,
  permutations,
  type ReadProgress,
  type Rules,
  type State,
  type TransactionState,
  valueSeen,
  type Workload,
  withTransaction
} from './isolation-state.ts'

/*
 * Models concurrent transactions and plain reads and writes on keys in one or several groups.
 * Groups and records take atomic steps, and an undecided transaction can be aborted at any time.
 * `commit-rounds.ts` checks that each decision reaches every group exactly once.
 */

export class IsolationModel implements Model<State> {
  readonly initial: State
  readonly #workload: Workload
  readonly #rules: Rules

  constructor(rules: Rules, workload: Workload) {
    this.#rules = rules
    this.#workload = workload
    this.initial = initialState(workload)
  }

  key(state: State): string {
    return JSON.stringify(state)
  }

  steps(state: State, to: (label: string, next: State) => void): void {
    for (const [t, { phase, record, prepared, resolved }] of state.running.entries()) {
      if (phase === 'r' || phase === 'l') this.#read(state, t, to)
      else if (phase === 'p') this.#prepare(state, t, to)
      if (record === 'P') continue
      for (const group of prepared) {
        if (!resolved.includes(group)) {
          to(`resolve ${t} ${group}`, this.#resolveGroup(state, t, group))
        }
      }
    }
  }

  violations(state: State): readonly string[] {
    if (!isOver(state)) return []
    const committed = [...state.running.keys()].filter((t) => state.running[t]?.record === 'C')
    const orders = permutations(committed).filter((order) => explains(this.#workload, state, order))
    if (orders.length === 0) return ['not serializable']
    const inTime = orders.some((order) =>
      state.order.every((pair) => {
        const [a = -1, b = -1] = pair.split('<').map((t) => order.indexOf(Number(t)))
        return a < 0 || b < 0 || a < b
      })
    )
    return inTime ? [] : ['real-time order is violated']
  }

  probes(state: State): readonly string[] {
    if (!isOver(state)) return []
    const committed = state.running.filter(({ record }) => record === 'C').length
    return [`${committed} committed`]
  }

  /** One step of a read: reads a key, or queries the record of the key's intent. */
  #read(state: State, t: number, to: (label: string, next: State) => void): void {
    const { phase, first, second } = state.running[t] as TransactionState
    const { reads } = this.#workload.plans[t] as Plan
    const kind = phase === 'r' ? 'read' : 'reread'
    for (const [i, progress] of (phase === 'r' ? first : second).entries()) {
      const label = `${kind} ${t} ${reads[i]}`
      if (progress === undefined) {
        to(
          label,
          this.#advanceRead(begin(state, t), t, i, this.#readCell(state, t, reads[i] as Key))
        )
      } else if ('by' in progress) {
        const { record, prepared, resolved } = state.running[progress.by] as TransactionState
        const answer = record === 'C' ? progress.after : progress.before
        to(`query ${t} ${reads[i]}`, this.#advanceRead(state, t, i, answer))
        // Once all groups have resolved the transaction, its record and memo may be dropped.
        if (record === 'P' || resolved.length < prepared.length) continue
        const unknown = this.#rules.rereadAbsent ? undefined : progress.before
        to(`absent ${t} ${reads[i]}`, this.#advanceRead(state, t, i, unknown))
      }
    }
  }

  #readCell(state: State, t: number, key: Key): ReadProgress {
    const cell = state.cells[key]
    const { value, revision, intent } = cell
    const created = state.created[groupOf(this.#workload, key)]
    const before = { value, revision, created }
    const queriesRecord = state.running[t]?.phase === 'r' || this.#rules.collectQueriesRecord
    if (intent < 0 || !this.#rules.queryRecord || !queriesRecord) return before
    return { by: intent, before, after: { ...this.#successor(cell, intent, key), created } }
  }

  /** Stores the progress of read `i`, and starts the next phase when all reads are complete. */
  #advanceRead(state: State, t: number, i: number, progress: ReadProgress): State {
    const { phase, first, second } = state.running[t] as TransactionState
    const { puts, deletes, kind, isScan } = this.#workload.plans[t] as Plan
    const progresses = (phase === 'r' ? first : second).with(i, progress)
    const isComplete = progresses.every((one) => one !== undefined && !('by' in one))
    if (phase === 'l') {
      const before = first[i] as Observation
      const again = progress === undefined || 'by' in progress ? before : progress
      if (again.revision !== before.revision) return finish(state, t, 'A')
      const noticesCreation = isScan
        ? this.#rules.rangeCreations
        : this.#rules.absentSince && again.revision === 0
      if (noticesCreation && again.created !== before.created)
        return isScan
          ? withTransaction(state, t, { phase: 'p', second: [] })
          : finish(state, t, 'A')
      return isComplete ? finish(state, t, 'C') : withTransaction(state, t, { second: progresses })
    }
    const read = withTransaction(state, t, { first: progresses })
    if (!isComplete) return read
    if (puts.length + deletes.length > 0) return withTransaction(read, t, { phase: 'p' })
    if (kind === 'plain' || !this.#rules.secondCollect) return finish(read, t, 'C')
    return withTransaction(read, t, { phase: 'l', second: progresses.map(() => undefined) })
  }

  #prepare(state: State, t: number, to: (label: string, next: State) => void): void {
    const { kind } = this.#workload.plans[t] as Plan
    const { prepared } = state.running[t] as TransactionState
    const groups = new Set(keysOf(this.#workload, t).map((key) => groupOf(this.#workload, key)))
    const [only] = groups
    if (this.#isOneStep(t) && only !== undefined) {
      const waits = kind !== 'transaction' && this.#refuses(state, t, only)
      if (!waits) to(`run ${t}`, this.#run(begin(state, t), t, only))
      return
    }
    for (const group of groups) {
      if (prepared.includes(group)) continue
      const from = begin(state, t)
      const next = this.#refuses(from, t, group)
        ? finish(from, t, 'A')
        : this.#prepareGroup(from, t, group)
      to(`prepare ${t} ${group}`, next)
    }
    const isPrepared = prepared.length === groups.size
    const unverified = this.#unverifiedKeys(state, t)
    if (isPrepared || !this.#rules.verifyAfterLocking) {
      for (const key of unverified) to(`verify ${t} ${key}`, this.#verify(state, t, key))
    }
    if (isPrepared && unverified.length === 0) to(`commit ${t}`, finish(state, t, 'C'))
    to(`abort ${t}`, finish(state, t, 'A'))
  }

  #unverifiedKeys(state: State, t: number): readonly Key[] {
    const { reads, isScan } = this.#workload.plans[t] as Plan
    const { verified } = state.running[t] as TransactionState
    return isScan && this.#rules.verifyRanges ? reads.filter((key) => !verified.includes(key)) : []
  }

  /** Reads one key of a scanned range again. Like any strong read, it sees a committed intent. */
  #verify(state: State, t: number, key: Key): State {
    const { verified } = state.running[t] as TransactionState
    const cell = state.cells[key]
    const isCommitted = state.running[cell.intent]?.record === 'C'
    const { revision } = isCommitted ? this.#successor(cell, cell.intent, key) : cell
    if (revision !== this.#seen(state, t, key)?.revision) return finish(state, t, 'A')
    return withTransaction(state, t, { verified: [...verified, key].sort() })
  }

  /** Returns undefined if `t` has not read the key. All its reads must be complete. */
  #seen(state: State, t: number, key: Key): Observation | undefined {
    const { reads } = this.#workload.plans[t] as Plan
    return state.running[t]?.first[reads.indexOf(key)] as Observation | undefined
  }

  /** Whether the commit has a condition on the key itself, and not only on a range around it. */
  #checksKey(state: State, t: number, key: Key): boolean {
    const { plans } = this.#workload
    const seen = this.#seen(state, t, key)
    if (!plans[t]?.isScan) return seen !== undefined
    const hasTtl = plans.some(({ kind, deletes }) => kind === 'expiry' && deletes.includes(key))
    return hasTtl && valueSeen(seen) !== ABSENT && this.#rules.lockExpiringKeys
  }

  /** Checks and applies a single-group plan in one step. */
  #run(state: State, t: number, group: Key): State {
    const { kind } = this.#workload.plans[t] as Plan
    if (kind === 'transaction' && this.#refuses(state, t, group)) return finish(state, t, 'A')
    let next = state
    for (const key of this.#writtenKeys(t, group)) next = this.#write(next, t, key)
    return finish(next, t, 'C')
  }

  #refuses(state: State, t: number, group: Key): boolean {
    const { kind } = this.#workload.plans[t] as Plan
    const blockedBy = this.#blockedBy(t)
    const written = this.#writtenKeys(t, group)
    return this.#keysIn(t, group).some((key) => {
      const { revision, intent, lockedBy, scannedBy } = state.cells[key]
      const isChecked = this.#checksKey(state, t, key)
      if (!isChecked && !written.includes(key))
        return intent >= 0 && this.#rules.rangesRefuseIntents
      const moved = isChecked && this.#seen(state, t, key)?.revision !== revision
      if (moved && this.#rules.checkRevisions) return true
      if (intent >= 0 && blockedBy.intents) return true
      const holders = kind === 'expiry' ? lockedBy : [...lockedBy, ...scannedBy]
      return blockedBy.locks && written.includes(key) && holders.some((other) => other !== t)
    })
  }

  /** Whether intents and read intents block `t` under the enabled rules. */
  #blockedBy(t: number): { readonly intents: boolean; readonly locks: boolean } {
    const { kind } = this.#workload.plans[t] as Plan
    const rules = this.#rules
    if (kind === 'expiry') return { intents: rules.heldKeysStay, locks: rules.heldKeysStay }
    if (kind === 'plain')
      return { intents: rules.writesWaitForIntents, locks: rules.writesWaitForLocks }
    const checks = rules.oneStepChecks || !this.#isOneStep(t)
    return { intents: checks, locks: checks }
  }

  #prepareGroup(state: State, t: number, group: Key): State {
    const { reads, isScan } = this.#workload.plans[t] as Plan
    const { prepared } = state.running[t] as TransactionState
    const cells = { ...state.cells }
    for (const key of this.#keysIn(t, group)) {
      const { lockedBy, scannedBy } = cells[key]
      const locks = this.#checksKey(state, t, key) && this.#rules.readLocks
      const isFound = valueSeen(this.#seen(state, t, key)) !== ABSENT
      const isInRange = isScan && reads.includes(key) && (isFound || this.#rules.locksCoverGaps)
      cells[key] = {
        ...cells[key],
        intent: this.#writtenKeys(t, group).includes(key) ? t : cells[key].intent,
        lockedBy: locks ? [...lockedBy, t].sort() : lockedBy,
        scannedBy: isInRange ? [...scannedBy, t].sort() : scannedBy
      }
    }
    let next: State = { ...state, cells }
    if (!this.#rules.createdAtResolve) {
      for (const key of this.#writtenKeys(t, group)) next = this.#countCreation(next, t, key)
    }
    return withTransaction(next, t, { prepared: [...prepared, group].sort() })
  }

  #resolveGroup(state: State, t: number, group: Key): State {
    const one = state.running[t] as TransactionState
    let next = state
    for (const key of this.#keysIn(t, group)) {
      const { intent, lockedBy, scannedBy } = next.cells[key]
      if (intent === t && one.record === 'C') next = this.#write(next, t, key)
      const cell = {
        ...next.cells[key],
        intent: intent === t ? -1 : intent,
        lockedBy: lockedBy.filter((other) => other !== t),
        scannedBy: scannedBy.filter((other) => other !== t)
      }
      next = { ...next, cells: { ...next.cells, [key]: cell } }
    }
    return withTransaction(next, t, { resolved: [...one.resolved, group].sort() })
  }

  #write(state: State, t: number, key: Key): State {
    const isIntent = state.cells[key].intent === t
    const counted =
      isIntent && !this.#rules.createdAtResolve ? state : this.#countCreation(state, t, key)
    const cell = { ...state.cells[key], ...this.#successor(state.cells[key], t, key) }
    return { ...counted, cells: { ...counted.cells, [key]: cell } }
  }

  /** Increments the group's creation count if the write creates the key. */
  #countCreation(state: State, t: number, key: Key): State {
    const { puts } = this.#workload.plans[t] as Plan
    if (state.cells[key].value !== ABSENT || !puts.includes(key)) return state
    const group = groupOf(this.#workload, key)
    return { ...state, created: { ...state.created, [group]: state.created[group] + 1 } }
  }

  #successor({ revision }: Cell, t: number, key: Key): { value: number; revision: number } {
    const { deletes } = this.#workload.plans[t] as Plan
    if (deletes.includes(key)) return { value: ABSENT, revision: 0 }
    return { value: t, revision: this.#rules.revisionsNeverRepeat ? t + 2 : revision + 1 }
  }

  #isOneStep(t: number): boolean {
    if (this.#workload.plans[t]?.isScan) return false
    return new Set(keysOf(this.#workload, t).map((key) => groupOf(this.#workload, key))).size === 1
  }

  #keysIn(t: number, group: Key): readonly Key[] {
    return keysOf(this.#workload, t).filter((key) => groupOf(this.#workload, key) === group)
  }

  #writtenKeys(t: number, group: Key): readonly Key[] {
    const { puts, deletes } = this.#workload.plans[t] as Plan
    return this.#keysIn(t, group).filter((key) => puts.includes(key) || deletes.includes(key))
  }
}

function isOver({ running }: State): boolean {
  return running.every(
    ({ phase, prepared, resolved }) => phase === '.' && resolved.length === prepared.length
  )
}
