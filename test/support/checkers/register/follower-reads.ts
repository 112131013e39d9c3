import { byKey, describeOperation, type Operation } from './linearizable.ts'

/** The guarantee of a read that any replica may serve. */
export interface ReadGuarantee {
  readonly consistency: 'session' | 'eventual'
  /** For `eventual`: the maximum age of the result, as reported by the replica. */
  readonly stalenessMs: number
}

export interface SessionOperation extends Operation {
  readonly session: string
  /** Absent for strong reads and writes. */
  readonly guarantee?: ReadGuarantee
}

/**
 * Checks `session` and `eventual` reads, and returns the violations. Each read must return a
 * written value, a session must never go back, and an eventual read must be within its reported
 * staleness. Revisions order the writes of a key. An absence has no revision, so it may stem from
 * any delete.
 */
export function checkFollowerReads(history: readonly SessionOperation[]): string[] {
  const violations: string[] = []
  for (const operations of byKey(history).values()) {
    const key = new KeyHistory(operations as SessionOperation[])
    for (const read of operations as SessionOperation[]) {
      if (read.guarantee === undefined || read.outcome.type !== 'ok') continue
      const { consistency, stalenessMs } = read.guarantee
      const faults = [key.checkWritten(read)]
      if (consistency === 'session') faults.push(key.checkMonotonic(read))
      else faults.push(key.checkStaleness(read, stalenessMs))
      for (const fault of faults) {
        if (fault !== undefined)
          violations.push(`${describeOperation(read)}, ${consistency}: ${fault}`)
      }
    }
  }
  return violations
}

class KeyHistory {
  readonly #operations: readonly SessionOperation[]
  /** The acknowledged write that created each revision. */
  readonly #changes = new Map<number, SessionOperation>()

  constructor(operations: readonly SessionOperation[]) {
    this.#operations = operations
    for (const operation of operations) {
      const { outcome } = operation
      if (outcome.type !== 'ok' || operation.call.type === 'get') continue
      const { answer } = outcome
      if (answer.type === 'written' || answer.type === 'counted' || answer.type === 'deleted') {
        this.#changes.set(answer.revision, operation)
      }
    }
  }

  checkWritten(read: SessionOperation): string | undefined {
    const shown = shownBy(read)
    if (shown === undefined) return undefined
    const change = this.#changes.get(shown.revision)
    if (change !== undefined) {
      const left = valueLeftBy(change)
      if (left !== undefined && left !== shown.value)
        return `revision ${shown.revision} has a different value`
      return change.called > returned(read) ? 'the value was not written yet' : undefined
    }
    const explains = ({ call, called, outcome }: SessionOperation): boolean => {
      if (outcome.type !== 'unknown' || called > returned(read)) return false
      if (call.type === 'put') return call.value === shown.value
      if (call.type === 'touch') return true
      return call.type === 'increment' && /^-?\d+$/.test(shown.value)
    }
    return this.#operations.some(explains) ? undefined : 'the value was never written'
  }

  /** A session read may show nothing older than what its session had seen when it was called. */
  checkMonotonic(read: SessionOperation): string | undefined {
    let revision = 0
    let learnt = Number.NEGATIVE_INFINITY
    /** Whether the session has seen the key absent at or after `revision`. */
    let gone = true
    const before = this.#operations
      .filter((one) => one.session === read.session && returned(one) < read.called)
      .sort((a, b) => returned(a) - returned(b))
    for (const one of before) {
      const known = knownRevision(one)
      if (known !== undefined && known > revision) {
        revision = known
        learnt = returned(one)
        gone = isDelete(one)
        // A read that started before the session saw the revision may show an older absence.
      } else if (isAbsence(one) && one.called > learnt) gone = true
    }
    const shown = shownBy(read)
    if (shown === undefined) {
      if (gone || this.#mayBeGone(revision, returned(read))) return undefined
      return `the session had seen revision ${revision}, which was never deleted`
    }
    if (shown.revision > revision || (shown.revision === revision && !gone)) return undefined
    return `the session had seen ${gone ? 'the deletion of ' : ''}revision ${revision}`
  }

  /** The read must reflect every revision returned more than `stalenessMs` before its call. */
  checkStaleness(read: SessionOperation, stalenessMs: number): string | undefined {
    const moment = read.called - stalenessMs
    let revision = 0
    for (const one of this.#operations) {
      if (returned(one) < moment) revision = Math.max(revision, knownRevision(one) ?? 0)
    }
    const shown = shownBy(read)
    const isOlder =
      shown === undefined ? !this.#mayBeGone(revision, returned(read)) : shown.revision < revision
    return isOlder ? `revision ${revision} was known ${stalenessMs} ms before the read` : undefined
  }

  /** Whether the key may have been absent after `revision` and by `time`. */
  #mayBeGone(revision: number, time: number): boolean {
    const known = this.#changes.get(revision)
    if (revision === 0 || (known !== undefined && isDelete(known))) return true
    return this.#operations.some((one) => {
      if (one.call.type !== 'delete' || one.called > time) return false
      return (
        one.outcome.type === 'unknown' || (isDelete(one) && (knownRevision(one) ?? 0) > revision)
      )
    })
  }
}

/** Returns undefined if the read found no key. */
function shownBy({ outcome }: SessionOperation): { value: string; revision: number } | undefined {
  return outcome.type === 'ok' && outcome.answer.type === 'value' ? outcome.answer : undefined
}

/** Returns the revision that the key had reached when the operation was answered. */
function knownRevision({ outcome }: SessionOperation): number | undefined {
  return outcome.type === 'ok' && 'revision' in outcome.answer ? outcome.answer.revision : undefined
}

function isDelete({ outcome }: SessionOperation): boolean {
  return outcome.type === 'ok' && outcome.answer.type === 'deleted'
}

/** Eventual reads do not count: their absence may predate everything the session has seen. */
function isAbsence({ outcome, guarantee }: SessionOperation): boolean {
  if (outcome.type !== 'ok' || guarantee?.consistency === 'eventual') return false
  const { answer } = outcome
  return answer.type === 'absent' || (answer.type === 'conflict' && answer.revision === 0)
}

/** Returns undefined for a touch or a delete, which write no value. */
function valueLeftBy({ call, outcome }: SessionOperation): string | undefined {
  if (call.type === 'put') return call.value
  const answer = outcome.type === 'ok' ? outcome.answer : undefined
  return answer?.type === 'counted' ? String(answer.value) : undefined
}

const returned = ({ returned: at }: Operation): number => at ?? Number.POSITIVE_INFINITY
