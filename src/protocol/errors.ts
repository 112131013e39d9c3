/**
 * What became of a request. `not_applied`: it surely changed nothing and never will. `unknown`: it
 * may have been applied, or may still be.
 */
export type Outcome = 'not_applied' | 'unknown'

interface CodeInfo {
  readonly status: number
  /** Sending it anew may succeed and cannot apply twice. */
  readonly retryable: boolean
  /** What the reader of the error can do about it. */
  readonly advice: string
}

const TOO_LARGE = 'Keys hold 4 KiB, values 1 MiB, transactions 8 MiB and 1,024 operations.'

/** Every code a user can meet, once. HTTP status, retry and docs all come from here. */
export const CODES = {
  invalid_argument: { status: 400, retryable: false, advice: 'Correct the request.' },
  unauthenticated: { status: 401, retryable: false, advice: 'Send the token or cluster key.' },
  forbidden: { status: 403, retryable: false, advice: 'This caller may not do that.' },
  not_found: { status: 404, retryable: false, advice: 'There is no such key.' },
  unknown_node: {
    status: 404,
    retryable: false,
    advice: 'The cluster has no such node: GET /v1/cluster and keymesh cluster nodes list them.'
  },
  unknown_route: { status: 404, retryable: false, advice: 'See /openapi.json for the routes.' },
  not_a_number: {
    status: 409,
    retryable: false,
    advice: 'The key must hold a safe integer as decimal text, and so must the result.'
  },
  contention: {
    status: 409,
    retryable: true,
    advice: 'Try again, with more time or fewer keys; the transaction changed nothing.'
  },
  locked: {
    status: 409,
    retryable: true,
    advice: 'Wait for longer, or try again later.'
  },
  lock_lost: {
    status: 409,
    retryable: false,
    advice: 'Another may hold it by now: stop, and begin anew with a lock of your own.'
  },
  too_few_nodes: {
    status: 409,
    retryable: false,
    advice:
      'Start another node first, or ask for fewer replicas; for what a new version brought, ' +
      'update all nodes and run keymesh cluster upgrade.'
  },
  compacted: {
    status: 410,
    retryable: false,
    advice: 'What came since this cursor is no longer known; scan the keys, and watch anew.'
  },
  conflict: { status: 412, retryable: false, advice: 'Read the key again and decide anew.' },
  fenced: {
    status: 412,
    retryable: false,
    advice: 'The lock is not held with this token any more: begin anew with a lock of your own.'
  },
  too_large: { status: 413, retryable: false, advice: TOO_LARGE },
  idempotency_reused: {
    status: 422,
    retryable: false,
    advice: 'This Idempotency-Key stands for another request; draw a new one.'
  },
  overloaded: { status: 429, retryable: true, advice: 'Send less, or again a little later.' },
  internal: { status: 500, retryable: false, advice: 'Please report it with the node log.' },
  unavailable: { status: 503, retryable: true, advice: 'Too few nodes answer; try again later.' },
  timeout: { status: 504, retryable: true, advice: 'Nothing came in time; read again.' },
  unknown_outcome: {
    status: 504,
    retryable: false,
    advice: 'The write may or may not have happened; read to find out.'
  },
  wrong_cluster: {
    status: 421,
    retryable: false,
    advice: 'Connect again: this connection belongs to a cluster that is no longer there.'
  },
  closed: { status: 503, retryable: false, advice: 'This client was closed.' },
  undecodable: { status: 500, retryable: false, advice: 'The codec cannot read the stored bytes.' }
} as const satisfies Record<string, CodeInfo>

export type Code = keyof typeof CODES

/** Refusals between our own parts. A router acts on them; no user ever sees one. All definite. */
export type RoutingCode =
  /** Not the leader of that group; the reply may name it. */
  | 'not_leader'
  /** The router's map is older than the node's: fetch it and route anew. */
  | 'wrong_epoch'
  /** The session is not known and too old to open; a new session must be drawn. */
  | 'session_expired'
  /** seq <= ackedUpTo: the sender already said that it has the answer. */
  | 'stale_request'

/** A request that did not do what it was asked. */
export interface Failure {
  readonly code: Code
  readonly message: string
  readonly outcome: Outcome
  /** With `conflict`: the revision the key has; 0 when it is absent. */
  readonly revision?: number
  /** With `locked`: who holds the lock, and since when, in ms since 1970. */
  readonly holder?: { readonly owner: string; readonly since: number }
  /** With `overloaded`: when to come back. */
  readonly retryAfterMs?: number
  /**
   * Sent again as it was it does no harm, whatever happened: by its idempotency key, for example.
   */
  readonly repeatable?: true
}

export function failure(code: Code, message: string, outcome: Outcome = 'not_applied'): Failure {
  return { code, message, outcome }
}

/** See the contract: an unknown outcome is not retryable, unless an idempotency key makes it so. */
export function isRetryable(failed: Failure): boolean {
  if (failed.repeatable) return true
  return failed.outcome === 'not_applied' && CODES[failed.code].retryable
}

/** A call that did not do what it was asked. */
export class KeyMeshError extends Error {
  override readonly name: string = 'KeyMeshError'
  /** Stable; the same as in the HTTP API. */
  readonly code: string
  /** `not_applied`: it changed nothing and never will. `unknown`: it may have, or still may. */
  readonly outcome: Outcome
  /** Calling again may succeed and cannot apply twice. */
  readonly retryable: boolean

  constructor(failed: Failure, options?: ErrorOptions) {
    super(failed.message, options)
    this.code = failed.code
    this.outcome = failed.outcome
    this.retryable = isRetryable(failed)
  }
}

/** `ifRevision` did not hold. Nothing was written. */
export class ConflictError extends KeyMeshError {
  override readonly name = 'ConflictError'
  declare readonly code: 'conflict'
  /** The one the key has; 0: there is no such key. */
  readonly revision: number

  constructor(revision: number, expected: number | undefined) {
    const has = revision === 0 ? 'the key does not exist' : `the key has revision ${revision}`
    const wanted = expected === 0 ? 'it was to be absent' : `revision ${expected} was expected`
    const message = `${has}, ${wanted}. ${CODES.conflict.advice}`
    super({ code: 'conflict', message, outcome: 'not_applied', revision })
    this.revision = revision
  }
}

/** Others held the lock until the wait was over. */
export class LockedError extends KeyMeshError {
  override readonly name = 'LockedError'
  declare readonly code: 'locked'
  /** What the holder says of itself; may be empty. */
  readonly owner: string
  /** Since when it holds the lock, in ms since 1970 by the clock of this machine. */
  readonly since: number

  constructor(failed: Failure, { owner, since }: NonNullable<Failure['holder']>) {
    super(failed)
    this.owner = owner
    this.since = since
  }
}

/** The write may have happened, or may still happen. `cause`: the abort reason, if that was why. */
export class UnknownOutcomeError extends KeyMeshError {
  override readonly name = 'UnknownOutcomeError'
}

/** The codec cannot read what is stored. */
export class UndecodableError extends KeyMeshError {
  override readonly name = 'UndecodableError'
  declare readonly code: 'undecodable'
  /** The value as it is stored. */
  readonly bytes: Uint8Array
  readonly revision: number
  /** Of a watch: `from` it one goes on behind this change. */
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
    // The codec itself knows what it could not hold.
    const reason = cause instanceof RangeError ? ` (${cause.message})` : ''
    const message =
      `the value of ${JSON.stringify(key)} (${size}) is not what the codec writes${reason}: ` +
      'read it with the codec it was written with, such as text, or look at .bytes'
    const fullMessage = context.written ? `what it came with was written; ${message}` : message
    const outcome = context.written ? 'unknown' : 'not_applied'
    super({ code: 'undecodable', message: fullMessage, outcome }, { cause })
    this.bytes = record.bytes
    this.revision = record.revision
    this.cursor = record.cursor
    this.#key = key
  }

  /** The same of a change that was watched. */
  at(cursor: string): UndecodableError {
    return new UndecodableError(this.#key, { ...this, cursor }, this.cause)
  }

  /** The same of a call that has written something by then, which no outcome may deny. */
  afterWrites(): UndecodableError {
    return new UndecodableError(this.#key, this, this.cause, { written: true })
  }
}

export function errorOf(failed: Failure, options?: ErrorOptions): KeyMeshError {
  if (failed.code === 'overloaded') return withoutStack(() => new KeyMeshError(failed, options))
  if (failed.holder !== undefined) return new LockedError(failed, failed.holder)
  return failed.outcome === 'unknown'
    ? new UnknownOutcomeError(failed, options)
    : new KeyMeshError(failed, options)
}

/** Refused calls come in thousands, and to write down a stack takes longer than to refuse one. */
function withoutStack<T>(make: () => T): T {
  const { stackTraceLimit } = Error
  // Where nobody may change it, stacks are written down.
  Reflect.set(Error, 'stackTraceLimit', 0)
  try {
    return make()
  } finally {
    Reflect.set(Error, 'stackTraceLimit', stackTraceLimit)
  }
}

export function invalid(message: string, options?: ErrorOptions): KeyMeshError {
  return errorOf({ code: 'invalid_argument', message, outcome: 'not_applied' }, options)
}
