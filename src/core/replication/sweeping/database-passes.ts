import { equalBytes } from '../../../base/protocol/bytes.ts'
import { SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { decodeRecord } from '../../../base/protocol/keys/record.ts'
import { KEY_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { spanOfPrefix } from '../../../base/protocol/reads/scan.ts'
import type { SweepSections } from '../../../base/protocol/redis/databases.ts'
import { hasWholeHeader, withoutValue } from '../../state/keys/keys.ts'
import { type Pass, prefixOfPass } from '../../state/redis/databases.ts'
import { dataLookup, dataSpan, userKeyOf } from '../../state/rows/row-keys.ts'
import type { StateMachine } from '../../state/state-machine.ts'
import type { RangePage } from '../../storage/cache/range-read.ts'
import type { Step, SweepJob } from './sweeper.ts'

const STEP_BYTES_MAX = 128 * 1024
const STEP_KEYS_MAX = 512
const LOST_KEYS_MAX = STEP_BYTES_MAX / KEY_BYTES_MAX
/** It matches no pass. Its entry makes an idle partition begin to count after an upgrade. */
const BEGIN: SweepSections = {
  type: 'sweep-sections',
  pass: 0,
  floor: 0,
  cursor: new Uint8Array(0),
  keys: [],
  next: undefined
}

/** Deletes flushed Redis keys, and counts those from before the upgrade; see `RedisDatabases`. */
export const DATABASE_PASSES: SweepJob = {
  rowsInFlightMax: 2 * STEP_KEYS_MAX,
  rowsPerTick: 4 * STEP_KEYS_MAX,
  begin({ group, state }) {
    const { hasBegun, passes } = state.databases
    if (group === SYSTEM_GROUP) return undefined
    if (!hasBegun && state.keyCount > 0)
      return { limit: 1, plan: () => ({ deletion: { operation: BEGIN, rows: 1 }, next: [] }) }
    const keys = flushedLostKeys(state)
    if (keys.length > 0) {
      const deletion = { operation: { type: 'sweep', keys }, rows: keys.length } as const
      return { limit: keys.length, plan: () => ({ deletion, next: [], backsOff: true }) }
    }
    for (const [number, pass] of passes)
      if (!hasOlderIntents(state, pass)) return stepOf(state, number, pass)
    return undefined
  }
}

/** A pass cannot read a range with a lost record, so those are deleted first. */
function flushedLostKeys({ quarantine, databases: { flushed } }: StateMachine): Uint8Array[] {
  if (quarantine === undefined || flushed.isEmpty) return []
  const isFlushed = (key: Uint8Array): boolean => {
    const head = quarantine.valueAt(dataLookup(key))?.head
    return head !== undefined && flushed.has(key, decodeRecord(head).revision)
  }
  return quarantine.keys.filter(isFlushed).slice(0, LOST_KEYS_MAX)
}

/** Until such an intent is resolved, a key that the pass must visit can still appear. */
function hasOlderIntents({ transactions }: StateMachine, { floor }: Pass): boolean {
  return [...transactions.parts()].some(({ holds }) =>
    holds.some((hold) => hold.type === 'write' && (hold.next?.revision ?? Infinity) <= floor)
  )
}

function stepOf(state: StateMachine, pass: number, { floor, cursor }: Pass): Step {
  const [gte, lt] = dataSpan({ start: cursor, end: spanOfPrefix(prefixOfPass(pass)).end })
  return {
    range: { gte, lt, isHeadEnough: hasWholeHeader },
    limit: STEP_KEYS_MAX,
    project: withoutValue,
    plan(page) {
      // Another flush has begun the pass anew, or the previous step has stopped at an intent.
      const current = state.databases.passes.get(pass)
      if (current?.floor !== floor || !equalBytes(current.cursor, cursor)) return { next: [] }
      const { keys, next } = olderKeys(page, floor)
      const operation = { type: 'sweep-sections', pass, floor, cursor, keys, next } as const
      return {
        deletion: { operation, rows: page.entries.length + 1 },
        next: next === undefined ? [] : [stepOf(state, pass, { floor, cursor: next })]
      }
    }
  }
}

function olderKeys(
  { entries, next }: RangePage,
  floor: number
): Pick<SweepSections, 'keys' | 'next'> {
  const keys: Uint8Array[] = []
  let bytes = 0
  for (const [rowKey, row] of entries) {
    if (bytes >= STEP_BYTES_MAX) return { keys, next: userKeyOf(rowKey) }
    if (decodeRecord(row).revision > floor) continue
    keys.push(userKeyOf(rowKey))
    bytes += rowKey.length
  }
  return { keys, next: next && userKeyOf(next) }
}
