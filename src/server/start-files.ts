import { CLAIM_KEY, PREFIX_DEFAULT } from '../files/layout.ts'
import type { Backend } from '../http/backend.ts'
import type { Cancel } from '../platform/clock.ts'
import { errorMessage } from '../platform/errors.ts'
import type { Logger } from '../platform/logger.ts'
import { utf8 } from '../protocol/bytes.ts'
import { TIMEOUT_MS_DEFAULT } from '../protocol/limits.ts'
import type { startS3Server } from '../s3/listener.ts'

const COLLECT_INTERVAL_MS = 300_000
const READ_MARKER = {
  kind: 'get',
  key: utf8(PREFIX_DEFAULT + CLAIM_KEY),
  consistency: 'strong'
} as const

export const openS3: typeof startS3Server = async (options) =>
  (await import('../s3/listener.ts')).startS3Server(options)

/**
 * Periodically deletes the unused chunks of the default file store, even if nobody writes to that
 * store any more.
 */
export function scheduleFileCollection(
  backend: Backend,
  logger: Logger,
  intervalMs = COLLECT_INTERVAL_MS
): Cancel {
  const repeat = (): void => void timer.refresh()
  const onFailure = (error: unknown): void =>
    logger.log('warn', 'cannot collect unused chunks', { reason: errorMessage(error) })
  const timer = setTimeout(() => {
    backend.call(READ_MARKER, { timeoutMs: TIMEOUT_MS_DEFAULT }, (outcome) => {
      const hasFiles = outcome.ok && outcome.kind === 'get' && outcome.record !== undefined
      if (hasFiles) void collect(backend).catch(onFailure).then(repeat)
      else repeat()
    })
  }, intervalMs).unref()
  return () => clearTimeout(timer)
}

async function collect(backend: Backend): Promise<void> {
  const { openFiles } = await import('../files/files.ts')
  const { clientOf } = await import('../http/client.ts')
  await (await openFiles(clientOf(backend))).collect()
}
