import type { Cancel } from '../base/platform/clock.ts'
import { errorMessage } from '../base/platform/errors.ts'
import type { Logger } from '../base/platform/logger.ts'
import { utf8 } from '../base/protocol/bytes.ts'
import { withoutUserData } from '../base/protocol/keys/redaction.ts'
import { TIMEOUT_MS_DEFAULT } from '../base/protocol/limits.ts'
import { MARKER } from '../client/keys/claim-prefix.ts'
import type { Backend } from '../interfaces/backend/backend.ts'
import { PREFIX_DEFAULT } from '../layers/files/layout.ts'

const COLLECT_INTERVAL_MS = 300_000
const READ_MARKER = {
  kind: 'get',
  key: utf8(PREFIX_DEFAULT + MARKER),
  consistency: 'strong'
} as const

const reasonOf = (error: unknown): string => withoutUserData(errorMessage(error))

/**
 * Periodically deletes the unused chunks of the default file store, even if nobody writes to that
 * store any more. A standby gets these deletions from its source.
 */
export function scheduleFileCollection(
  backend: Backend,
  logger: Logger,
  intervalMs = COLLECT_INTERVAL_MS
): Cancel {
  const repeat = (): void => void timer.refresh()
  const onFailure = (error: unknown): void =>
    logger.log('warn', 'cannot collect unused chunks', { reason: reasonOf(error) })
  const timer = setTimeout(() => {
    backend.call(READ_MARKER, { timeoutMs: TIMEOUT_MS_DEFAULT }, (outcome) => {
      const hasFiles = outcome.ok && outcome.record !== undefined
      if (hasFiles) void collect(backend).catch(onFailure).then(repeat)
      else repeat()
    })
  }, intervalMs).unref()
  return () => clearTimeout(timer)
}

/** Implements `NodeDeps.deleteUnusedKeys`. It does not call `done` once `signal` is aborted. */
export function unusedKeyDeletion(backend: () => Backend, logger: Logger, signal: AbortSignal) {
  const run = async (): Promise<boolean> => {
    const { deleteUnusedKeys } = await import('./unused-keys.ts')
    const { clientOf } = await import('../interfaces/backend/client.ts')
    return await deleteUnusedKeys(clientOf(backend()), logger, signal)
  }
  return (done: (isComplete: boolean) => void): void =>
    void run().then(done, (error: unknown) => {
      if (signal.aborted) return
      const fields = { reason: reasonOf(error), willRetry: false }
      logger.log('warn', 'cannot erase unused keys', fields)
      done(false)
    })
}

async function collect(backend: Backend): Promise<void> {
  const { openFiles } = await import('../layers/files/files.ts')
  const { clientOf, contextOf } = await import('../interfaces/backend/client.ts')
  const { isStandby } = await import('../layers/moments/read-seal.ts')
  if (await isStandby({ context: contextOf(backend), timeoutMs: TIMEOUT_MS_DEFAULT })) return
  await (await openFiles(clientOf(backend))).collect()
}
