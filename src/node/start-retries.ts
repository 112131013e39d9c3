import { setTimeout as pause } from 'node:timers/promises'
import { isUnwritable, mayPass } from '../base/platform/disk.ts'
import { isError } from '../base/platform/errors.ts'
import type { Logger } from '../base/platform/logger.ts'
import { isPermanentFault } from '../core/runtime/fault-guard.ts'
import { StoreLocked } from '../core/storage/errors.ts'
import { InvalidOptions, isMissingFile, TemporaryFailure } from './options.ts'

const RETRY_MS = 1_000

interface RetryOptions {
  readonly logger: Logger
  readonly signal: AbortSignal
  /** A time on the `performance.now()` clock. */
  readonly deadline: number
}

/** Whether every restart would fail in the same way until an operator intervenes. */
export function needsOperator(error: unknown): boolean {
  if (!isError(error) || isTemporary(error)) return false
  return error instanceof InvalidOptions || isPermanentFault(error) || isUnwritable(error)
}

/** The node was stopped while its start was being retried. */
export class StartInterrupted extends Error {
  override readonly name = 'StartInterrupted'
}

/**
 * Whether the start may succeed later with the same settings: an address, port, file or disk space
 * is not available yet, or the previous process still holds the data directory.
 */
function isTemporary(error: unknown): boolean {
  if (mayPass(error) || isMissingFile(error)) return true
  return error instanceof TemporaryFailure || error instanceof StoreLocked
}

export async function retryWhileTemporary<T>(
  attempt: () => T | Promise<T>,
  { logger, signal, deadline }: RetryOptions
): Promise<T> {
  let lastMessage = ''
  for (;;) {
    try {
      return await attempt()
    } catch (error) {
      const leftMs = Math.round(deadline - performance.now())
      if (!isError(error) || !isTemporary(error) || leftMs <= 0) throw error
      const { message } = error
      if (message !== lastMessage)
        logger.log('warn', 'start is delayed', { reason: message, leftMs })
      lastMessage = message
    }
    await pause(RETRY_MS, undefined, { signal }).catch(() => undefined)
    if (signal.aborted) throw new StartInterrupted('a signal arrived before the node had started')
  }
}
