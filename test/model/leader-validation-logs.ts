import {
  ABSENT,
  carrierOf,
  type Entry,
  hasSeen,
  INITIAL,
  type Key,
  type Keys,
  type Log,
  type LogId,
  logOf,
  newLog,
  type Read,
  type Revisions,
  type Rules,
  revisionSeen,
  type Scenario,
  STALE_COMMIT,
  type State,
  type Step,
  serves,
  transactionOf,
  type View,
  withLog,
  withProposal,
  withTransaction
} from './leader-validation-state.ts'

const RING_WRITES_MAX = 1

/** What the leader of a log proposes, and what its state machine makes of that. */
export class Logs {
  readonly #scenario: Scenario
  readonly #rules: Rules
  readonly #writes: readonly Keys[]

  constructor(scenario: Scenario, rules: Rules) {
    this.#scenario = scenario
    this.#rules = rules
    this.#writes = scenario.plans.map(({ puts = [], deletes = [] }) => [...puts, ...deletes])
  }

  writesOf(t: number): Keys {
    return this.#writes[t] as Keys
  }

  /** The keys for which the client sends revision checks. */
  checksOf(view: View, t: number): Keys {
    const { checksExpiringKeys } = this.#rules
    return transactionOf(view, t).reads.flatMap(({ keys, isScan, seen }) =>
      keys.filter((key, i) => !isScan || (checksExpiringKeys && this.hasTtl(key, seen[i])))
    )
  }

  hasTtl(key: Key, revision: number | undefined): boolean {
    return revision === INITIAL && this.#scenario.expiring?.includes(key) === true
  }

  /** The transaction that has a write intent on `key`. */
  writerOf({ transactions }: View, key: Key): number | undefined {
    const t = transactions.findIndex(
      ({ held }, t) => held.includes(key) && this.writesOf(t).includes(key)
    )
    return t < 0 ? undefined : t
  }

  /** What a plain get of each key would return now. It sees the intents of committed writers. */
  visible(view: View): Revisions {
    const revisionOf = (key: Key): number => {
      const t = this.writerOf(view, key)
      const isCommitted = t !== undefined && transactionOf(view, t).outcome === 'committed'
      return isCommitted ? this.#revisionWritten(t, key) : view.stored[key]
    }
    return { a: revisionOf('a'), b: revisionOf('b'), c: revisionOf('c') }
  }

  /** Whether the log's applied entries have provably not written to the range since its stamp. */
  isUnchanged(log: Log, { keys, stamp }: Read): boolean {
    const { ring } = log
    const { checksRing, rangeNeedsItsPartitions } = this.#rules
    if (rangeNeedsItsPartitions && !keys.every((key) => serves(log, key))) return false
    if (ring === undefined) return false
    const { floor, followedSince: since } = ring
    const isFollowed = since !== undefined && (since <= stamp || !this.#rules.followsOnlyLaterScans)
    if (stamp < floor && !isFollowed) return false
    return !checksRing || !ring.writes.some((it) => it.stamp > stamp && keys.includes(it.key))
  }

  /** Returns the entry that a leader proposes for the `parts` of a transaction. */
  validate(view: View, id: LogId, { type, t, parts }: Omit<Step, 'checks'>): Entry {
    const { reads, held } = transactionOf(view, t)
    const ranges = reads.filter((read) => read.isScan && parts.includes(carrierOf(read)))
    if (!ranges.every((range) => this.#holds(view, id, range))) return { type: 'decline', t }
    const all = this.checksOf(view, t).filter((key) => parts.includes(key))
    if (type === 'prepare' || held.length > 0) return { type, t, parts, checks: all }
    const checks = all.filter((key) => !this.#provesRevision(view, id, t, key))
    const needed = parts.filter((key) => checks.includes(key) || this.writesOf(t).includes(key))
    return { type, t, parts: needed, checks }
  }

  #holds(view: View, id: LogId, range: Read): boolean {
    const rules = this.#rules
    const log = view.logs[id]
    const isContested = (key: Key): boolean =>
      (rules.rangeFailsOnIntent && this.writerOf(view, key) !== undefined) ||
      (rules.rangeFailsOnUnappliedWrite && this.#hasUnappliedWrite(log, key))
    if (rules.rangeFailsOnUnknownKeys && hasUnknownKeys(log)) return false
    return this.isUnchanged(log, range) && !range.keys.some(isContested)
  }

  #provesRevision(view: View, id: LogId, t: number, key: Key): boolean {
    const rules = this.#rules
    const log = view.logs[id]
    const revision = view.stored[key]
    return !(
      (rules.keepsCheckOfOtherRevision && revision !== revisionSeen(transactionOf(view, t), key)) ||
      (rules.keepsCheckOfExpiringKey && this.hasTtl(key, revision)) ||
      (rules.keepsCheckOnIntent && this.writerOf(view, key) !== undefined) ||
      (rules.keepsCheckOnUnappliedWrite && this.#hasUnappliedWrite(log, key)) ||
      (rules.keepsCheckOnUnknownKeys && hasUnknownKeys(log))
    )
  }

  #hasUnappliedWrite({ proposals }: Log, key: Key): boolean {
    return proposals.some(
      (entry) =>
        'parts' in entry && entry.parts.includes(key) && this.writesOf(entry.t).includes(key)
    )
  }

  /** Applies an entry that has just been removed from the unapplied ones. */
  apply(state: State, id: LogId, entry: Entry): State {
    if ('t' in entry && transactionOf(state, entry.t).outcome !== 'pending') return state
    switch (entry.type) {
      case 'prepare':
      case 'commit':
        return this.#applyStep(state, id, entry)
      case 'decline':
        return withTransaction(state, entry.t, { outcome: 'aborted' })
      case 'split':
        return this.#split(state)
      case 'release':
        return withLog(state, id, { isReleased: true })
      case 'adopt':
        return this.#adopt(state)
      case 'flush':
        return this.#flush(state)
    }
  }

  /** The leader needs no RESOLVE among its proposals, because it sees the intent until then. */
  resolve(state: State, t: number, key: Key): State {
    const { held, outcome } = transactionOf(state, t)
    const id = logOf(state, key)
    const next = advanced(withTransaction(state, t, { held: held.filter((it) => it !== key) }), id)
    if (outcome !== 'committed') return next
    const written = this.#write(next, t, [key])
    return this.#rules.recordsResolves ? this.#record(written, id, t, [key]) : written
  }

  /** Any entry can bring the time at which a key expires. A prepared part delays that. */
  expire(state: State, key: Key): State {
    const isHeld = state.transactions.some(({ held }) => held.includes(key))
    if (isHeld || !this.hasTtl(key, state.stored[key])) return state
    return advanced({ ...state, stored: { ...state.stored, [key]: ABSENT } }, logOf(state, key))
  }

  #applyStep(state: State, id: LogId, step: Step): State {
    const { type, t, parts, checks } = step
    const transaction = transactionOf(state, t)
    if (!parts.every((key) => serves(state.logs[id], key) && !transaction.held.includes(key)))
      return state
    if (this.#isBlocked(state, step))
      return this.#rules.validatesAgain ? state : withProposal(state, id, step)
    const next = advanced(state, id)
    if (checks.some((key) => state.stored[key] !== revisionSeen(transaction, key)))
      return withTransaction(next, t, { outcome: 'aborted' })
    if (type === 'prepare') {
      const prepared = withTransaction(next, t, { held: [...transaction.held, ...parts].sort() })
      return this.#rules.recordsResolves ? prepared : this.#record(prepared, id, t, parts)
    }
    if (!hasSeen(transaction, this.visible(state))) return { ...state, violation: STALE_COMMIT }
    const committed = withTransaction(next, t, { outcome: 'committed' })
    return this.#record(this.#write(committed, t, parts), id, t, parts)
  }

  #isBlocked(state: State, { t, parts, checks }: Step): boolean {
    if (checks.some((key) => this.writerOf(state, key) !== undefined)) return true
    const written = parts.filter((key) => this.writesOf(t).includes(key))
    return state.transactions.some(
      (_, other) => other !== t && written.some((key) => this.#keepsOut(state, other, key))
    )
  }

  /** Whether a prepared part of `t` keeps writers from `key`. */
  #keepsOut(state: State, t: number, key: Key): boolean {
    const covers = (range: Read): boolean =>
      this.#rules.rangeIntentCoversLog
        ? range.keys.includes(key) && logOf(state, key) === logOf(state, carrierOf(range))
        : key === carrierOf(range)
    return transactionOf(state, t).held.includes(key) || rangeIntentsOf(state, t).some(covers)
  }

  #write(state: State, t: number, parts: Keys): State {
    const stored = { ...state.stored }
    for (const key of this.writesOf(t))
      if (parts.includes(key)) stored[key] = this.#revisionWritten(t, key)
    return { ...state, stored }
  }

  #revisionWritten(t: number, key: Key): number {
    return this.#scenario.plans[t]?.deletes?.includes(key) ? ABSENT : INITIAL + 1 + t
  }

  #record(state: State, id: LogId, t: number, parts: Keys): State {
    const { ring, stamp } = state.logs[id]
    if (ring === undefined) return state
    const written = parts.filter((key) => this.writesOf(t).includes(key))
    const all = [...ring.writes, ...written.map((key) => ({ key, stamp }))]
    const lost = this.#rules.raisesFloorAtOverflow ? all.at(-RING_WRITES_MAX - 1) : undefined
    const floor = Math.max(ring.floor, lost?.stamp ?? 0)
    const isInScan = written.some((key) => this.#scenario.plans[0]?.scan?.includes(key))
    const followedSince =
      isInScan && this.#rules.writeEndsFollowing ? undefined : ring.followedSince
    const writes = all.slice(-RING_WRITES_MAX)
    return withLog(state, id, { ring: { floor, writes, followedSince } })
  }

  #split(state: State): State {
    const { splitsOff = [] } = this.#scenario
    const { keys, stamp } = state.logs[0]
    const hasRangeIntent = state.transactions.some((_, t) => rangeIntentsOf(state, t).length > 0)
    if (hasRangeIntent && this.#rules.rangeIntentStopsSplit) return state
    const parent = { ...state.logs[0], keys: keys.filter((key) => !splitsOff.includes(key)) }
    const child = newLog(splitsOff, this.#rules.splitInheritsStamp ? stamp : 0)
    return { ...state, logs: [parent, child] }
  }

  #adopt(state: State): State {
    const [target, source] = state.logs
    const { mergeAdoptsStamp, raisesFloorAtMerge } = this.#rules
    const keys = [...target.keys, ...source.keys].sort()
    const stamp = mergeAdoptsStamp ? Math.max(target.stamp, source.stamp) : target.stamp
    const merged: State = { ...state, logs: [{ ...target, keys, stamp }, newLog([], 0)] }
    return raisesFloorAtMerge ? this.#withFloor(merged, source.stamp) : merged
  }

  #flush(state: State): State {
    const stored = { ...state.stored }
    for (const key of state.logs[0].keys) stored[key] = ABSENT
    const next = advanced({ ...state, stored }, 0)
    return this.#rules.raisesFloorAtFlush ? this.#withFloor(next, next.logs[0].stamp) : next
  }

  #withFloor(state: State, stamp: number): State {
    const { ring } = state.logs[0]
    if (ring === undefined) return state
    const floor = Math.max(ring.floor, stamp)
    const followedSince = this.#rules.floorEndsFollowing ? undefined : ring.followedSince
    return withLog(state, 0, { ring: { ...ring, floor, followedSince } })
  }
}

function rangeIntentsOf(state: State, t: number): readonly Read[] {
  const { reads, held } = transactionOf(state, t)
  const carriers = held.filter((key) => !state.unguarded.includes(key))
  return reads.filter((read) => read.isScan && carriers.includes(carrierOf(read)))
}

const hasUnknownKeys = ({ proposals }: Log): boolean => proposals.some((entry) => !('t' in entry))

/** An entry gets the lowest stamp that it can, which is the hardest to tell from a read's. */
const advanced = (state: State, id: LogId): State =>
  withLog(state, id, { stamp: state.logs[id].stamp + 1 })
