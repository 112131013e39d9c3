import { concatBytes, utf8 } from '../bytes.ts'
import { bytes, checked, raw, type ValueOf, varint } from '../encoding/layout.ts'
import { struct } from '../encoding/struct.ts'
import { IDEMPOTENCY_KEY_BYTES_MAX, TRANSACTION_BYTES_MAX } from '../limits.ts'

export const DIGEST_BYTES = 32
/** The cluster version from which a claim may name an anchor. */
export const ANCHORED_CLAIMS_SINCE = 8

/**
 * Identifies a request by its idempotency key. Sessions deduplicate the retries of one sender;
 * idempotency keys deduplicate across senders, such as two nodes that serve one HTTP caller.
 */
export type IdempotentRequest = ValueOf<typeof IDEMPOTENT_REQUEST>
export const IDEMPOTENT_REQUEST = struct({
  /** 1 to 128 arbitrary bytes. */
  key: checked(bytes(IDEMPOTENCY_KEY_BYTES_MAX), (key) => !key.length && 'empty idempotency key'),
  /** The SHA-256 of the request. A different request with the same key is refused. */
  digest: raw(DIGEST_BYTES),
  /** The latest group time (Unix ms) at which the request may run. */
  notAfter: varint
})

/** Sent with a transaction to its anchor: the key's partition, unless its claim names another. */
export type IdempotentTransaction = ValueOf<typeof IDEMPOTENT_TRANSACTION>
export const IDEMPOTENT_TRANSACTION = struct({
  idempotency: IDEMPOTENT_REQUEST,
  /** Opaque bytes stored with the result, so that a retry can rebuild the response. */
  responseData: bytes(TRANSACTION_BYTES_MAX)
})

const LOCK_PREFIX = 'idempotency key {'

/**
 * The name of the lock that a request holds while it runs several commands. It is stored like the
 * logged lock of a transaction. The braces put it in the partition of the idempotency key.
 */
export function idempotencyLockName(key: Uint8Array): Uint8Array {
  return concatBytes([utf8(LOCK_PREFIX), key, utf8('}')])
}
