import { Malformed } from './bytes.ts'
import { readSession, SESSION_BYTES, writeSession } from './ids.ts'
import { KEY_BYTES_MAX } from './limits.ts'
import type { Codecs } from './operation-codec.ts'

/** 32 random hex digits. A command that carries the id passes that barrier. */
export type BarrierId = string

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
export interface BarrierStep {
  readonly type: 'barrier'
  readonly step: (typeof STEPS)[number]
  readonly id: BarrierId
  /** Every step has them, so that permissions can be checked. */
  readonly prefixes: readonly Uint8Array[]
}

const STEPS = ['raise', 'renew', 'lower'] as const
const PREFIXES_MAX = 16

export const BARRIERS_SINCE = 5
/** It outlasts an election. All replicas and versions must agree on it. */
export const BARRIER_LEASE_MS = 10_000

export const BARRIER_CODEC: Codecs<BarrierStep>['barrier'] = {
  tags: [112],
  size: ({ prefixes }) => prefixes.reduce((sum, { length }) => sum + length + 2, SESSION_BYTES + 2),
  write(writer, { step, id, prefixes }) {
    writeSession(writer.u8(STEPS.indexOf(step)), id)
    writer.varint(prefixes.length)
    for (const prefix of prefixes) writer.bytes(prefix)
  },
  read(reader) {
    const step = STEPS[reader.u8()]
    if (step === undefined) throw new Malformed('unknown step of a write barrier')
    const id = readSession(reader)
    const prefixes = reader.list(PREFIXES_MAX, () => reader.bytes(KEY_BYTES_MAX))
    return { type: 'barrier', step, id, prefixes }
  }
}
