import { equalBytes } from '../../../base/protocol/bytes.ts'
import type { BootFilter } from '../../../base/protocol/health/frames.ts'
import { sha256 } from '../../../client/auth/cryptography.ts'
import type { BootRecord } from '../identity/boot-journal.ts'
import type { Membership } from './membership.ts'

// A filter omits only records that cannot contradict the boots that are being checked: those of
// other directories, and those of the very same boots.

/** Names the directories of `checked`, unless they are most of the cluster's. */
export function bootFilterFor(membership: Membership, checked: readonly BootRecord[]): BootFilter {
  if (2 * checked.length <= (membership.others?.length ?? 0))
    return { stores: checked.map(({ storeId }) => storeId) }
  return { digest: digestOf([...runningBoots(membership), ...checked]) }
}

/** The records with which this node answers a boot query. */
export function recordsFor(membership: Membership, filter: BootFilter): readonly BootRecord[] {
  const { rollbackDetector } = membership
  if ('stores' in filter) return filter.stores.flatMap((id) => rollbackDetector.lastSeen(id) ?? [])
  return equalBytes(filter.digest, digestOf(runningBoots(membership))) ? [] : rollbackDetector.seen
}

/** Omits nodes without a link, because members may disagree about the last boot of a dead node. */
function runningBoots({ hellos, rollbackDetector }: Membership): readonly BootRecord[] {
  const linked = [...hellos].flatMap(({ storeId }) => rollbackDetector.lastSeen(storeId) ?? [])
  return [...rollbackDetector.boots.slice(-1), ...linked]
}

function digestOf(boots: readonly BootRecord[]): Uint8Array {
  const names = boots.map(
    ({ storeId, bootCount, bootNonce }) => `${storeId} ${bootCount} ${bootNonce}`
  )
  return sha256([...new Set(names)].sort().join())
}
