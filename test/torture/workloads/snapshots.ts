import { setTimeout as wait } from 'node:timers/promises'
import type { Caller } from '../callers.ts'
import type { TransactionResult } from '../transactors.ts'

const PAUSE_MS = 200
/** Success normally takes seconds; the limit allows for a busy machine. */
const RETRY_MS_MAX = 120_000

export const snapshotOnce = (
  { transactor }: Caller,
  keys: readonly string[]
): Promise<TransactionResult> => transactor.snapshot(keys)

/** Retries until the snapshot succeeds. Requires a healthy cluster. */
export async function snapshotUntilOk(
  caller: Caller,
  keys: readonly string[]
): Promise<TransactionResult> {
  const end = performance.now() + RETRY_MS_MAX
  for (;;) {
    const result = await snapshotOnce(caller, keys)
    if (result.outcome === 'committed' || performance.now() > end) return result
    await wait(PAUSE_MS)
  }
}
