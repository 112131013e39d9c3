import { invalid } from '../../base/protocol/errors.ts'
import type { LockOptions } from '../../client/api/api.ts'
import { checkInteger, checkNames } from '../../client/calls/arguments.ts'
import { DELAY_MS_MAX } from '../../client/calls/runtime.ts'
import { checkLockOptions } from '../../client/locks/locks.ts'
import type { WorkOptions } from './api.ts'

const CONCURRENCY_MAX = 1_000
const ATTEMPTS_DEFAULT = 5
const BACKOFF_MS_DEFAULT = 1_000
export const BACKOFF_MS_MAX = 3_600_000
const OWN_OPTIONS = ['concurrency', 'attempts', 'backoff', 'timeout', 'grace', 'onError']

export interface WorkSettings {
  readonly concurrency: number
  readonly attempts: number
  readonly backoffMs: number
  readonly timeoutMs: number | undefined
  readonly graceMs: number | undefined
  readonly lock: LockOptions
  readonly signal: AbortSignal | undefined
  readonly onError: WorkOptions['onError']
}

/** Throws invalid_argument. */
export function checkWorkOptions(options: WorkOptions): WorkSettings {
  checkNames(options, [...OWN_OPTIONS, 'ttl', 'owner', 'signal'])
  const { concurrency, attempts, backoff, timeout, grace, onError, ...lockOptions } = options
  const { signal, request } = checkLockOptions(lockOptions)
  if (onError !== undefined && typeof onError !== 'function')
    throw invalid('onError must be a function')
  return {
    concurrency: checkInteger(concurrency, 'concurrency', 1, CONCURRENCY_MAX) ?? 1,
    attempts: checkInteger(attempts, 'attempts', 1) ?? ATTEMPTS_DEFAULT,
    backoffMs: checkInteger(backoff, 'backoff', 0, BACKOFF_MS_MAX) ?? BACKOFF_MS_DEFAULT,
    timeoutMs: checkInteger(timeout, 'timeout', 1, DELAY_MS_MAX),
    graceMs: checkInteger(grace, 'grace', 0, DELAY_MS_MAX),
    lock: { ttl: request.ttlMs, owner: request.owner, wait: 0 },
    signal,
    onError
  }
}
