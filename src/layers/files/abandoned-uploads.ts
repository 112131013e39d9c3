import { leaseKey } from './layout.ts'
import { scanMarks } from './marks.ts'
import { REQUEST_TIMEOUT_MS, type Store } from './store.ts'

const POLL_MS = 1_000

interface Lease {
  readonly key: string
  readonly revision: number
  /** On the monotonic clock. A running upload has renewed the lease by then. */
  readonly dueAt: number
}

/**
 * Deletes the leases of uploads whose programs are gone, so that the collector takes their chunks.
 * Only a missed renewal tells these from running uploads, so this waits for up to a third of the
 * store's grace period. Multipart uploads stay, because they need no running program.
 */
export async function endAbandonedUploads(store: Store): Promise<void> {
  const { records, strong, call } = store
  const { runtime } = records
  const { signal } = call
  for (const { key, revision, dueAt } of await leasesOfUploads(store)) {
    while ((await records.getEntry(key, strong))?.revision === revision) {
      if (runtime.monotonic() < dueAt) await runtime.sleep(POLL_MS, signal && { signal })
      else await store.deleteIfUnchanged(key, revision)
    }
  }
}

async function leasesOfUploads(store: Store): Promise<readonly Lease[]> {
  const { records, strong, state } = store
  const leases: Lease[] = []
  for await (const { id, mark } of scanMarks(store)) {
    if (!mark.isOpen || mark.multipart !== undefined) continue
    const key = leaseKey(id)
    const lease = await records.getEntry(key, strong)
    if (lease === undefined) continue
    // An upload renews its lease when a quarter has passed, which is at most a third of the rest.
    const waitMs = Math.min(lease.expiresIn ?? 0, state.graceMs) / 3 + REQUEST_TIMEOUT_MS
    leases.push({ key, revision: lease.revision, dueAt: records.runtime.monotonic() + waitMs })
  }
  return leases
}
