import * as fc from 'fast-check'
import type {
  LockExpiry,
  LockHolder,
  LockName,
  LockOperation,
  LockResult,
  LockView,
  Renewal,
  RenewalStatus
} from '../../../../../src/base/protocol/commands/lock.ts'
import { LOCK_TTL_MS_MAX, LOCK_TTL_MS_MIN } from '../../../../../src/base/protocol/limits.ts'
import type { Arbitraries } from '../../../../support/state/transaction-arbitraries.ts'

const ttlMs = fc.integer({ min: LOCK_TTL_MS_MIN, max: LOCK_TTL_MS_MAX })
const owner = fc.string({ unit: 'binary', maxLength: 32 })

export function lockNames({ key }: Pick<Arbitraries, 'key'>): fc.Arbitrary<LockName> {
  return fc.record({ key, isInternal: fc.boolean() })
}

export function lockOperations(arbitraries: Arbitraries): fc.Arbitrary<LockOperation> {
  const { key, count } = arbitraries
  const name = { key, isInternal: fc.boolean() }
  const entry = { ...name, number: count }
  const renewal = fc.record(
    { ...entry, ttlMs, endsAt: count },
    { requiredKeys: ['key', 'isInternal', 'number'] }
  )
  const renewals = fc.array(renewal, { minLength: 1, maxLength: 4 })
  const checkpoint = fc.record({ ...entry, renewals: count, remainingMs: count })
  const expiries = fc.array(fc.record({ ...entry, renewals: count }), {
    minLength: 1,
    maxLength: 4
  })
  return fc.oneof(
    fc.record({
      type: fc.constant('acquire' as const),
      ...name,
      shared: fc.boolean(),
      wait: fc.boolean(),
      ttlMs,
      owner
    }),
    fc.record({
      type: fc.constant('renew' as const),
      entries: renewals as fc.Arbitrary<readonly Renewal[]>
    }),
    fc.record({ type: fc.constant('release' as const), ...name, token: count }),
    fc.record({ type: fc.constant('leave' as const), ...name, ticket: count }),
    fc.record({
      type: fc.constant('expire' as const),
      entries: expiries as fc.Arbitrary<readonly LockExpiry[]>
    }),
    fc.record({
      type: fc.constant('checkpoint-locks' as const),
      entries: fc.array(checkpoint, { minLength: 1, maxLength: 4 })
    })
  )
}

const holders = ({ count }: Arbitraries): fc.Arbitrary<LockHolder> =>
  fc.record({ owner, heldMs: count })

export function lockResults(arbitraries: Arbitraries): fc.Arbitrary<LockResult> {
  const { count } = arbitraries
  const holder = holders(arbitraries)
  const granted = fc.record({ type: fc.constant('granted' as const), token: count, ttlMs: count })
  const verdict: fc.Arbitrary<RenewalStatus> = fc.oneof(
    granted,
    fc.record({ type: fc.constant('held' as const), ttlMs: count }),
    fc.record({ type: fc.constant('queued' as const), ahead: count }),
    fc.record({ type: fc.constantFrom('held' as const, 'lost' as const) })
  )
  return fc.oneof(
    granted,
    fc.record({ type: fc.constant('waiting' as const), ticket: count, ahead: count, holder }),
    fc.record({ type: fc.constantFrom('locked' as const, 'left' as const), holder }),
    fc.record({
      type: fc.constant('renewed' as const),
      statuses: fc.array(verdict, { maxLength: 5 })
    }),
    fc.record({ type: fc.constantFrom('full' as const, 'released' as const, 'lost' as const) })
  )
}

export function lockViews(arbitraries: Arbitraries): fc.Arbitrary<LockView> {
  const { count } = arbitraries
  const held = fc.record({
    owner,
    heldMs: count,
    token: count,
    shared: fc.boolean(),
    expiresInMs: count
  })
  const free = fc.record({ token: count, waiters: count, holders: fc.constant(0) })
  return fc.oneof(
    free,
    fc.record({ token: count, waiters: count, holders: fc.integer({ min: 1, max: 9 }), held })
  )
}
