// An abort says that a counter is no number or that a lock is lost, but not which. Usually the
// transaction has only one. Otherwise the client asks about each, after the abort.

import { type Coroutine, inParallel } from '../../../base/platform/coroutine.ts'
import type { LockCheck } from '../../../base/protocol/commit/transaction.ts'
import type { Failure } from '../../../base/protocol/errors.ts'
import { integerIn } from '../../../base/protocol/keys/attributes.ts'
import type { DataOperation } from '../../../base/protocol/keys/operation.ts'
import type { ReadRecord } from '../../../base/protocol/reads/read.ts'
import { GETS_IN_FLIGHT_MAX } from './read-keys.ts'
import type { TransactionRetries } from './transaction-retries.ts'
import { nameOfKey } from './transaction-steps.ts'

interface Suspects {
  readonly writes: readonly DataOperation[]
  readonly fences: readonly LockCheck[]
}

/** Adds the key that has caused `failed`, unless it is unreachable or has been corrected since. */
export function* withFailedKey(
  loop: TransactionRetries,
  failed: Failure,
  { writes, fences }: Suspects
): Coroutine<Failure> {
  if (failed.code === 'fenced') return { ...failed, key: yield* lostLock(loop, fences) }
  if (failed.code !== 'not_a_number') return failed
  return { ...failed, key: yield* invalidCounter(loop, writes) }
}

function* lostLock(
  loop: TransactionRetries,
  fences: readonly LockCheck[]
): Coroutine<Uint8Array | undefined> {
  if (fences.length === 1) return fences[0]?.key
  const check = (fence: LockCheck) => loop.transact({ checks: [fence], writes: [] })
  return yield* inParallel(fences, GETS_IN_FLIGHT_MAX, check, (outcome, i) => {
    const isLost = outcome.ok && 'why' in outcome.decision && outcome.decision.why === 'fenced'
    return isLost ? fences[i]?.key : undefined
  })
}

function* invalidCounter(
  loop: TransactionRetries,
  writes: readonly DataOperation[]
): Coroutine<Uint8Array | undefined> {
  const byKey = Map.groupBy(writes, ({ key }) => nameOfKey(key)).values()
  const counters = [...byKey].filter((own) => own.some(({ type }) => type === 'increment'))
  const keys = counters.map(([first]) => (first as DataOperation).key)
  if (keys.length === 1) return keys[0]
  const get = (key: Uint8Array) =>
    loop.call({ kind: 'get', key, consistency: 'strong', holder: loop.holder })
  return yield* inParallel(keys, GETS_IN_FLIGHT_MAX, get, (read, i) =>
    read.ok && failsToAdd(read.record, counters[i] ?? []) ? keys[i] : undefined
  )
}

/** Replays the writes of one key. */
function failsToAdd(stored: ReadRecord | undefined, writes: readonly DataOperation[]): boolean {
  let counter = stored === undefined ? 0 : integerIn(stored)
  for (const write of writes) {
    if (write.type === 'delete') counter = 0
    if (write.type === 'put') counter = integerIn(write)
    if (write.type !== 'increment') continue
    counter = (counter ?? Number.NaN) + write.by
    if (!Number.isSafeInteger(counter)) return true
  }
  return false
}
