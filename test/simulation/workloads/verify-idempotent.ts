import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import type { Caller } from '../harness/callers.ts'
import { settle } from '../harness/liveness.ts'

export interface IdempotentWorkload {
  /** Whether every outcome is known. Reading this property retries the pending requests. */
  readonly isSettled: boolean
  /** The keys whose final values `check` needs. */
  readonly keys: readonly string[]
  /** Throws a Violation if the values contradict the answers. */
  check(read: (key: string) => Uint8Array | undefined): void
}

/** Retries until all outcomes are known, then checks the stored values. Requires no faults. */
export function verifyIdempotentWorkload(
  cluster: SimulatedCluster,
  caller: Caller,
  workload: IdempotentWorkload,
  timeoutMs: number
): void {
  // The limit is generous because transactions are retried one at a time.
  settle(cluster, timeoutMs * 15, () =>
    workload.isSettled ? undefined : 'some idempotent requests have no known outcome'
  )
  const { keys } = workload
  const outcomes = new Map<string, CallOutcome | undefined>()
  for (const name of keys) {
    const operation = { kind: 'get', key: utf8(name), consistency: 'strong' } as const
    const keep = (outcome?: CallOutcome): void => void outcomes.set(name, outcome)
    caller.call(operation, timeoutMs, keep, keep)
  }
  cluster.runTo(timeoutMs * 2, () => outcomes.size === keys.length)
  workload.check((name) => {
    const outcome = outcomes.get(name)
    if (outcome?.ok && outcome.kind === 'get') return outcome.record?.value
    throw new Violation(`${name} cannot be read after the faults ended`)
  })
}
