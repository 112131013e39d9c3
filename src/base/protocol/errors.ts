import { isError } from '../platform/errors.ts'
import { shareClasses } from '../platform/package-copies.ts'
import { extendStackLimit, setStackLimit } from '../platform/stacks.ts'
import { startsWith } from './bytes.ts'
import { losslessText } from './encoding/lossless-text.ts'

/**
 * `not_applied`: the request changed nothing and never will. `unknown`: it may have been applied,
 * or may still be.
 */
export type Outcome = 'not_applied' | 'unknown'

/** The error codes of this version. */
export type Code =
  | 'invalid_argument'
  | 'unauthenticated'
  | 'forbidden'
  | 'not_found'
  | 'unknown_node'
  | 'unknown_route'
  | 'not_a_number'
  | 'out_of_bounds'
  | 'contention'
  | 'locked'
  | 'lock_lost'
  | 'too_few_nodes'
  | 'compacted'
  | 'conflict'
  | 'fenced'
  | 'too_large'
  | 'idempotency_reused'
  | 'overloaded'
  | 'internal'
  | 'unavailable'
  | 'timeout'
  | 'unknown_outcome'
  | 'wrong_cluster'
  | 'closed'
  | 'undecodable'

interface CodeInfo {
  readonly status: number
  /** A retry may succeed and cannot apply the request twice. */
  readonly retryable: boolean
  /** What the user should do next. Shown in error messages and in the API reference. */
  readonly advice: string
}

const final = (status: number, advice: string) => ({ status, retryable: false, advice })
const retryable = (status: number, advice: string) => ({ status, retryable: true, advice })

const TOO_LARGE =
  'A key can have 4 KiB, and a value 1 MiB. A transaction can have 8 MiB and 1,024 operations.'

/** HTTP statuses, retry rules and documentation derive from this table. */
export const CODES = {
  invalid_argument: final(400, 'Correct the request.'),
  unauthenticated: final(401, 'Send the token or cluster key.'),
  forbidden: final(403, 'The caller lacks permission for this.'),
  not_found: final(404, 'There is no such key.'),
  unknown_node: final(404, 'List the nodes with "keymesh cluster nodes" or GET /v1/cluster.'),
  unknown_route: final(404, 'See /openapi.json for the routes.'),
  not_a_number: final(
    409,
    'The stored value must be a safe integer in decimal text, and the result must be a safe ' +
      'integer too.'
  ),
  out_of_bounds: final(409, 'The counter would cross its min or max. Nothing was written.'),
  contention: retryable(409, 'Nothing was written. Retry with a longer timeout or fewer keys.'),
  locked: retryable(409, 'Wait longer for the lock, or retry later.'),
  lock_lost: final(
    409,
    'Another client may hold the lock now. Stop the protected work and acquire the lock again.'
  ),
  too_few_nodes: final(
    409,
    'Add a node or lower the number of replicas. If the request needs a newer cluster ' +
      'version, update all nodes and run "keymesh cluster upgrade".'
  ),
  compacted: final(
    410,
    'The changes since this cursor or time are no longer stored: they are too old, or the ' +
      'history was off. Read the keys and start a new watch or feed, or choose a later time.'
  ),
  conflict: final(412, 'Read the key again and retry with its current revision.'),
  fenced: final(412, 'The lock is no longer held with this token. Acquire the lock again.'),
  too_large: final(413, TOO_LARGE),
  idempotency_reused: final(
    422,
    'This Idempotency-Key was used for a different request. Use a new key.'
  ),
  overloaded: retryable(429, 'Retry later, or send fewer requests at once.'),
  internal: final(500, 'Please report this with the node log.'),
  unavailable: retryable(503, 'Check "keymesh status", then retry.'),
  timeout: retryable(504, 'Retry, or use a longer timeout.'),
  unknown_outcome: final(
    504,
    'The write may or may not have been applied; read the key to find out.'
  ),
  wrong_cluster: final(
    421,
    'The cluster that this client connected to has been replaced. Connect again.'
  ),
  closed: final(503, 'This client was closed.'),
  undecodable: final(500, 'The codec cannot read the stored bytes.')
} as const satisfies Record<Code, CodeInfo>

/** Internal rejections that the router handles; users never see them. Nothing was applied. */
export type RoutingCode =
  /** The node does not lead the group. The reply may name the leader. */
  | 'not_leader'
  /** The router's map is out of date and must be fetched again. */
  | 'wrong_epoch'
  /** The session may have been evicted since the first attempt. A new session is needed. */
  | 'session_expired'
  /** The sender has already acknowledged the result of this command. */
  | 'stale_request'
  /** A switch has replaced the cluster. Users get `wrong_cluster`. */
  | 'replaced'

export interface Failure {
  readonly code: Code
  readonly message: string
  readonly outcome: Outcome
  /** With `unknown_outcome`: the message without its advice, if it has any. */
  readonly problem?: string
  /** The full key or lock name that has caused it. Only ever one that the request has named. */
  readonly key?: Uint8Array | undefined
  /** With `conflict`: the current revision of the key, or 0 if it does not exist. */
  readonly revision?: number
  /** With `locked`: the holder of the lock, and when it acquired the lock (Unix ms). */
  readonly holder?: { readonly owner: string; readonly since: number }
  /** With `out_of_bounds`: the counter without the increment. */
  readonly counter?: { readonly value: number; readonly expiresIn?: number }
  /** With `overloaded`: how long to wait before a retry. */
  readonly retryAfterMs?: number
  /** With `unavailable`: the cluster is a standby. */
  readonly isReadOnly?: true
  /** With `unauthenticated`: an encoded TokenReplacement. */
  readonly replacement?: Uint8Array
  /** The request is safe to resend whatever its outcome, for example with an idempotency key. */
  readonly repeatable?: true
}

export type Failed = { readonly ok: false; readonly failure: Failure }

/** The outcome of a call: the fields of its success, or its failure. */
export type OrFailure<T> = ({ readonly ok: true } & T) | Failed

export function failure(code: Code, message: string, outcome: Outcome = 'not_applied'): Failure {
  return { code, message, outcome }
}

/**
 * Whether the caller lacks a valid token or a permission. Retrying at another node would not help.
 */
export const isDenial = ({ code }: { readonly code: string }): boolean =>
  code === 'unauthenticated' || code === 'forbidden'

/** Whether the caller can keep neither a lock nor its place in the queue of one. */
export const endsLocks = (failed: Failure): boolean =>
  isDenial(failed) || failed.code === 'wrong_cluster'

/** A failure with an unknown outcome is retryable only if the request is `repeatable`. */
export function isRetryable(failed: Failure): boolean {
  if (failed.repeatable) return true
  return failed.outcome === 'not_applied' && CODES[failed.code].retryable
}

const FULL_KEYS = new WeakMap<object, Uint8Array>()

/** The base class of the errors that KeyMesh calls throw. */
export class KeyMeshError extends Error {
  /** The name of the class. */
  override readonly name: string = 'KeyMeshError'
  /** A stable error code, the same as in the HTTP API. `hasCode` compares it with type checks. */
  readonly code: string
  /** `not_applied`: the call changed nothing and never will. `unknown`: it may take effect. */
  readonly outcome: Outcome
  /** A retry may succeed and cannot apply the call twice. */
  readonly retryable: boolean
  /** The key or lock that has caused the error. */
  declare readonly key?: string

  constructor(failed: Failure, options?: ErrorOptions) {
    const limit = extendStackLimit()
    super(failed.message, options)
    setStackLimit(limit)
    this.code = failed.code
    this.outcome = failed.outcome
    this.retryable = isRetryable(failed)
    if (failed.key === undefined) return
    this.key = losslessText(failed.key)
    FULL_KEYS.set(this, failed.key)
  }
}

/** Makes the `key` of an error relative to `prefix`, if the key has it. Returns the same error. */
export function relativeTo(prefix: Uint8Array, error: unknown): unknown {
  const key = FULL_KEYS.get(error as object)
  if (key === undefined || !startsWith(key, prefix)) return error
  return Object.assign(error as object, { key: losslessText(key.subarray(prefix.length)) })
}

/** The key did not match `ifRevision` or a condition of `tx.check`. Nothing was written. */
export class ConflictError extends KeyMeshError {
  override readonly name = 'ConflictError'
  declare readonly code: 'conflict'
  /** The current revision of the key, or 0 if it does not exist. */
  readonly revision: number

  constructor(revision: number, expected: number | undefined, problem?: string, key?: Uint8Array) {
    const has = revision === 0 ? 'the key does not exist' : `the key is at revision ${revision}`
    const expectation =
      expected === 0 ? 'but it was expected not to exist' : `but revision ${expected} was expected`
    const message = problem ?? `${has}, ${expectation}. ${CODES.conflict.advice}`
    super({ code: 'conflict', message, outcome: 'not_applied', revision, key })
    this.revision = revision
  }
}

/** The lock was still held by another owner when the wait ended. */
export class LockedError extends KeyMeshError {
  override readonly name = 'LockedError'
  declare readonly code: 'locked'
  /** The owner name that the holder chose; may be empty. */
  readonly owner: string
  /** When the holder acquired the lock, in Unix ms on this machine's clock. */
  readonly since: number

  constructor(failed: Failure, { owner, since }: NonNullable<Failure['holder']>) {
    super(failed)
    this.owner = owner
    this.since = since
  }
}

/** An increment would have crossed its `min` or `max`. The call wrote nothing. */
export class OutOfBoundsError extends KeyMeshError {
  override readonly name = 'OutOfBoundsError'
  declare readonly code: 'out_of_bounds'
  /** The key of the counter. */
  declare readonly key: string
  /** The value to which the increment would have been added. */
  readonly value: number
  /** The counter's remaining time to live in milliseconds, if it has one. */
  readonly expiresIn: number | undefined

  constructor(failed: Failure, { value, expiresIn }: NonNullable<Failure['counter']>) {
    super(failed)
    this.value = value
    this.expiresIn = expiresIn
  }
}

/** The write may or may not take effect. If the call was aborted, `cause` is the abort reason. */
export class UnknownOutcomeError extends KeyMeshError {
  override readonly name = 'UnknownOutcomeError'
}

/** The codec cannot decode the stored value. */
export class UndecodableError extends KeyMeshError {
  override readonly name = 'UndecodableError'
  declare readonly code: 'undecodable'
  /** The value as it is stored. */
  readonly bytes: Uint8Array
  /** The revision of the key that has this value. */
  readonly revision: number
  /**
   * Set if the error comes from a watch. Pass it as `from` to resume the watch after the
   * undecodable change.
   */
  readonly cursor: string | undefined

  readonly #key: string

  constructor(
    key: string,
    record: {
      readonly bytes: Uint8Array
      readonly revision: number
      readonly cursor?: string | undefined
    },
    cause: unknown,
    context: { readonly written: boolean } = { written: false }
  ) {
    const { length } = record.bytes
    const size = `${length} ${length === 1 ? 'byte' : 'bytes'}`
    // A RangeError from the codec explains which value it cannot represent.
    const reason = isError(cause) && cause.name === 'RangeError' ? ` (${cause.message})` : ''
    const message =
      `the codec cannot decode the value of ${JSON.stringify(key)} (${size})${reason}; read ` +
      'it with the codec that wrote it, such as the text codec, or take the raw value from ' +
      'error.bytes'
    const fullMessage = context.written ? `the writes were applied, but ${message}` : message
    const outcome = context.written ? 'unknown' : 'not_applied'
    super({ code: 'undecodable', message: fullMessage, outcome }, { cause })
    this.bytes = record.bytes
    this.revision = record.revision
    this.cursor = record.cursor
    this.#key = key
  }

  /** Returns a copy of this error with the cursor of a watch. */
  at(cursor: string): UndecodableError {
    return undecodable(this.#key, { ...this, cursor }, this.cause)
  }

  /** Returns a copy with the outcome `unknown`, for a call whose writes were already applied. */
  afterWrites(): UndecodableError {
    return undecodable(this.#key, this, this.cause, { written: true })
  }
}

shareClasses({
  KeyMeshError,
  ConflictError,
  LockedError,
  OutOfBoundsError,
  UnknownOutcomeError,
  UndecodableError
})

/** The bundler would rename a class that refers to itself. */
function undecodable(...args: ConstructorParameters<typeof UndecodableError>): UndecodableError {
  return new UndecodableError(...args)
}

export function errorOf(failed: Failure, options?: ErrorOptions): KeyMeshError {
  if (failed.holder !== undefined) return new LockedError(failed, failed.holder)
  if (failed.counter !== undefined) return new OutOfBoundsError(failed, failed.counter)
  return failed.outcome === 'unknown'
    ? new UnknownOutcomeError(failed, options)
    : new KeyMeshError(failed, options)
}

/** A failure whose message is the advice of its code. */
export function failureAt(key: Uint8Array | undefined, code: 'fenced' | 'not_a_number'): Failure {
  return { ...failure(code, CODES[code].advice), key }
}

export function invalid(message: string, options?: ErrorOptions): KeyMeshError {
  return errorOf({ code: 'invalid_argument', message, outcome: 'not_applied' }, options)
}
