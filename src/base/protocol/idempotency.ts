import { assert } from '../platform/assert.ts'
import {
  type ByteReader,
  type ByteWriter,
  concatBytes,
  Malformed,
  startsWith,
  utf8
} from './bytes.ts'
import { IDEMPOTENCY_KEY_BYTES_MAX, TRANSACTION_BYTES_MAX } from './limits.ts'

/**
 * Identifies a request by its idempotency key. Sessions deduplicate the retries of one sender;
 * idempotency keys deduplicate across senders, such as two nodes that serve one HTTP caller.
 */
export interface IdempotentRequest {
  /** 1 to 128 arbitrary bytes. */
  readonly key: Uint8Array
  /** The SHA-256 of the request. A different request with the same key is refused. */
  readonly digest: Uint8Array
  /** The latest group time (Unix ms) at which the request may run. */
  readonly notAfter: number
}

/** Sent with a transaction to the partition of its idempotency key. */
export interface IdempotentTransaction {
  readonly idempotency: IdempotentRequest
  /**
   * Opaque bytes stored with the transaction's result, so that a retry can rebuild the response.
   */
  readonly responseData: Uint8Array
}

export const DIGEST_BYTES = 32
export const IDEMPOTENT_REQUEST_BYTES_MAX: number = IDEMPOTENCY_KEY_BYTES_MAX + DIGEST_BYTES + 16

const LOCK_PREFIX = 'idempotency key {'

/**
 * The name of the lock that a request holds while it runs several commands. It is stored like the
 * logged lock of a transaction. The braces put it in the partition of the idempotency key.
 */
export function idempotencyLockName(key: Uint8Array): Uint8Array {
  return concatBytes([utf8(LOCK_PREFIX), key, utf8('}')])
}

export const isIdempotencyLock = (name: Uint8Array): boolean => startsWith(name, utf8(LOCK_PREFIX))

/** Layout: key with its length · digest 32 bytes · notAfter varint. */
export function writeIdempotentRequest(
  writer: ByteWriter,
  { key, digest, notAfter }: IdempotentRequest
): void {
  assert(digest.length === DIGEST_BYTES, `the digest has ${digest.length} bytes; expected 32`)
  writer.bytes(key).raw(digest).varint(notAfter)
}

/** Throws Malformed. The key and the digest are views into the input. */
export function readIdempotentRequest(reader: ByteReader): IdempotentRequest {
  const key = reader.bytes(IDEMPOTENCY_KEY_BYTES_MAX)
  if (key.length === 0) throw new Malformed('empty idempotency key')
  return { key, digest: reader.raw(DIGEST_BYTES), notAfter: reader.varint() }
}

/** Layout: IdempotentRequest · responseData with its length. */
export function writeIdempotentTransaction(
  writer: ByteWriter,
  { idempotency, responseData }: IdempotentTransaction
): void {
  writeIdempotentRequest(writer, idempotency)
  writer.bytes(responseData)
}

/** Throws Malformed. All byte fields are views into the input. */
export function readIdempotentTransaction(reader: ByteReader): IdempotentTransaction {
  return {
    idempotency: readIdempotentRequest(reader),
    responseData: reader.bytes(TRANSACTION_BYTES_MAX)
  }
}
