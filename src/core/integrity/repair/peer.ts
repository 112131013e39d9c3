import type { Coroutine } from '../../../base/platform/coroutine.ts'
import { PAGE_BYTES } from '../../../base/platform/state-store.ts'
import type { StateEntry } from '../../../base/protocol/links/node-messages.ts'
import { isIntactRow, isSealedRow } from '../../state/keys/keys.ts'
import type { FlushedRow, FlushedRows } from '../../storage/cache/flushed-rows.ts'
import type { RowQuery, RowReply } from '../repair-frames.ts'
import { encodeHash, hashOfRow, type RowVersion } from './row-hashes.ts'

/** A replica of a partition that answers queries for its rows. */
export type Peer = (type: RowQuery['type'], keys: RowQuery['keys']) => Coroutine<RowReply>

export function localPeer(rows: FlushedRows): Peer {
  return function* (type, keys) {
    if (!rows.isCurrent) return undefined
    if (type === 'values') return readValues(rows, keys)
    const page = keys[0] === undefined ? [] : yield* rows.page(keys[0], isSealedRow)
    return page.map((row) => [row.key, encodeHash(listedHash(row))])
  }
}

/** An invalid row counts as absent, because its hash may belong to another key. */
function listedHash({ key, value, condition }: FlushedRow): RowVersion['hash'] {
  const isValid = condition === 'head' || (condition !== 'unreadable' && isIntactRow(key, value))
  return isValid ? hashOfRow(key, value) : undefined
}

function readValues(rows: FlushedRows, keys: readonly Uint8Array[]): StateEntry[] {
  const entries: StateEntry[] = []
  let bytes = 0
  for (const key of keys) {
    const row = rows.get(key)
    if (row === undefined || row.condition === 'unreadable') continue
    entries.push([key, row.value])
    bytes += key.length + row.value.length
    if (bytes >= PAGE_BYTES) break
  }
  return entries
}
