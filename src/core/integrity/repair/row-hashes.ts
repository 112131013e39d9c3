import { HASH_BYTES } from '../../../base/protocol/keys/record.ts'
import { hashOfBackupRow } from '../../state/backup/rows.ts'
import { hashOfBlock } from '../../state/history/rows.ts'
import { isIntactRow, isSealedRow } from '../../state/keys/keys.ts'
import {
  hashItem,
  type ItemHash,
  MULTISET_HASH,
  MultisetHash
} from '../../state/rows/multiset-hash.ts'
import { recordHash } from '../../state/rows/record-hash.ts'
import { BACKUP_PREFIX, isBlockKey, UNREFERENCED_PREFIX } from '../../state/rows/row-keys.ts'
import type { Meta } from '../../state/saved-state/meta.ts'

/** Names one version of a row. */
export interface RowVersion {
  readonly key: Uint8Array
  /** Undefined if the row is absent. */
  readonly hash: MultisetHash | undefined
}

/** What the row adds to the hash of its partition. A sealed row tells that even if damaged. */
export function hashOfRow(key: Uint8Array, value: Uint8Array): MultisetHash {
  if (isBlockKey(key)) return new MultisetHash(...hashOfBlock(key))
  if (key[0] === BACKUP_PREFIX[0]) return new MultisetHash(...hashOfBackupRow(key, value))
  const hasOwnHash = isSealedRow(key) || key[0] === UNREFERENCED_PREFIX[0]
  const hash: ItemHash = hasOwnHash ? recordHash(value) : hashItem(key, value, 0)
  return new MultisetHash(...hash)
}

export function isVersion({ key, hash }: RowVersion, value: Uint8Array): boolean {
  return isIntactRow(key, value) && hash?.equals(hashOfRow(key, value)) === true
}

/** The sum of the hashes of all other rows. */
export const hashOfPartition = (meta: Meta): MultisetHash => meta.dataHash.plus(meta.sessionHash)

export const encodeHash = (hash: RowVersion['hash']): Uint8Array =>
  hash ? MULTISET_HASH.encode(hash) : new Uint8Array(0)

export const decodeHash = (bytes: Uint8Array): RowVersion['hash'] =>
  bytes.length === HASH_BYTES ? MULTISET_HASH.decode(bytes) : undefined
