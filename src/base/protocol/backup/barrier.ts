import { bytes, choice, list } from '../encoding/layout.ts'
import { type UnionOf, variant } from '../encoding/union.ts'
import { HEX_ID } from '../ids.ts'
import { KEY_BYTES_MAX } from '../limits.ts'

/** 32 random hex digits. A command that carries the id passes that barrier. */
export type BarrierId = string

/** It outlasts an election. All replicas and versions must agree on it. */
export const BARRIER_LEASE_MS = 10_000
const PREFIXES_MAX = 16

export const BARRIER_CODECS = {
  barrier: variant(112, {
    step: choice(['raise', 'renew', 'lower'], 'unknown step of a write barrier'),
    id: HEX_ID,
    /** Every step has them, so that permissions can be checked. */
    prefixes: list(PREFIXES_MAX, bytes(KEY_BYTES_MAX))
  })
}

/**
 * One step of a write barrier in one partition (docs/contributing/internals.md).
 *
 * - `raise` keeps out all further writes and transactions on keys with one of the prefixes. It is
 *   answered once no prepared transaction will write such a key. The result is `absent` if another
 *   barrier is in the way.
 * - `renew` extends the lease. The result is `absent` if the barrier has ended, so `done` proves
 *   that only its holder has written since `raise`.
 * - `lower` ends the barrier.
 */
export type BarrierStep = UnionOf<typeof BARRIER_CODECS>
