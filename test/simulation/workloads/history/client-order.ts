import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import {
  STAMP_LEAD_MS_MAX,
  type Stamp,
  stampAt
} from '../../../../src/base/protocol/history/stamp.ts'
import type { CallOperation, CallOutcome } from '../../../../src/client/routing/calls/types.ts'
import { Violation } from '../../../../src/testing/simulation/violation.ts'
import type { Caller } from '../../harness/callers.ts'
import type { Workers } from '../../harness/workers.ts'
import type { Reference } from './reference.ts'

export const ORDER_PREFIX = 'ordered/'
const KEYS = Array.from({ length: 12 }, (_, i) => `${ORDER_PREFIX}${i}`)
const TIMEOUT_MS = 4_000
/** A few writes fill a block, so that there is something to trim. */
const VALUE_BYTES_MAX = 400

/** A version that a call has read or written. */
interface Seen {
  readonly key: string
  readonly revision: number
  /** Whether the history has been on since the call began. */
  isRecorded(): boolean
}

/** Checks that a client's write has a higher stamp than what it has written or read before. */
export class ClientOrder {
  readonly #reference: Reference
  readonly #workers: Workers
  /** By session. */
  readonly #lastSeen = new Map<string, Seen>()

  constructor(reference: Reference, workers: Workers) {
    this.#reference = reference
    this.#workers = workers
  }

  step(caller: Caller, done: () => void): void {
    const { session } = caller
    const key = this.#workers.oneOf(KEYS)
    const operation = this.#drawCall(key)
    const before = this.#lastSeen.get(session)
    const isRecorded = this.#reference.trackCoverage(() => Infinity)
    const trustedUpTo = this.#trustedUpTo()
    this.#workers.call(caller, { operation, timeoutMs: TIMEOUT_MS }, (outcome) => {
      const revision = revisionIn(outcome)
      if (revision === undefined) return done()
      const seen = { key, revision, isRecorded }
      this.#lastSeen.set(session, seen)
      if (operation.kind !== 'get' && before?.isRecorded())
        this.#check(before, seen, Math.min(trustedUpTo, this.#trustedUpTo()))
      done()
    })
  }

  #drawCall(name: string): CallOperation {
    const workers = this.#workers
    const key = utf8(name)
    const value = utf8(`${workers.calls}`.padEnd(workers.random.below(VALUE_BYTES_MAX)))
    const put = { type: 'put', key, value } as const
    const other = utf8(workers.oneOf(KEYS.filter((one) => one !== name)))
    return workers.oneOf<CallOperation>([
      { kind: 'get', key, consistency: 'strong' },
      { kind: 'mutate', operation: put },
      { kind: 'mutate', operation: put },
      {
        kind: 'transact',
        checks: [{ type: 'exists', key: other, exists: true }],
        writes: [put]
      },
      { kind: 'transact', checks: [], writes: [put, { ...put, key: other }] }
    ])
  }

  /** Nodes do not take a higher stamp from a client (docs/reference/edge-cases.md). */
  #trustedUpTo(): Stamp {
    const { nodes } = this.#reference.cluster
    const times = nodes.flatMap(({ server }) => (server?.time.isKnown ? server.time.now() : []))
    return stampAt(Math.min(...times) + STAMP_LEAD_MS_MAX)
  }

  #check(before: Seen, after: Seen, trustedUpTo: Stamp): void {
    const { stamps, compared } = this.#reference
    const earlier = stamps.of(before.key, before.revision)
    const later = stamps.of(after.key, after.revision)
    if (earlier > trustedUpTo) return
    compared['successive calls']++
    if (later > earlier) return
    throw new Violation(
      `a client saw ${before.key} at the stamp ${earlier}, and then wrote ${after.key} at ${later}`
    )
  }
}

/** The revision of the call's first key. */
function revisionIn(outcome: CallOutcome): number | undefined {
  if (!outcome.ok) return undefined
  if (outcome.kind === 'get') return outcome.record?.revision
  const decision = outcome.kind === 'transact' ? outcome.decision : undefined
  const results = decision?.type === 'committed' ? decision.results : []
  const result = outcome.kind === 'mutate' ? outcome.result : results[0]
  return result?.type === 'written' ? result.revision : undefined
}
