import { isDiskDamage, isOutOfSpace } from '../base/platform/disk.ts'
import { silentLogger } from '../base/platform/logger.ts'
import { StoreNeedsRestart } from '../core/storage/errors.ts'
import type { NodeOptions } from './options.ts'
import type { RunningNode } from './start-node.ts'
import { needsOperator, retryWhileTemporary } from './start-retries.ts'

/**
 * Starts a node, and starts it again whenever it has closed itself to reopen its store. The handle
 * stands for the latest start.
 */
export async function startReopening(
  options: NodeOptions,
  start: (options: NodeOptions) => Promise<RunningNode>,
  onReopened: (node: RunningNode) => void = () => {}
): Promise<RunningNode> {
  const { logger = silentLogger } = options
  const stopping = new AbortController()
  const { signal } = stopping
  const ready = Promise.withResolvers<void>()
  // Avoid an unhandled rejection: `onFatal` reports the fault as well.
  ready.promise.catch(() => undefined)
  let current: RunningNode
  let reopened = Promise.resolve()
  const stop = async (): Promise<void> => {
    stopping.abort()
    ready.reject(new Error('the node was stopped'))
    await reopened
    await current.stop()
  }
  const handle = {}
  const open = async (): Promise<RunningNode> => {
    current = await start({ ...options, onFatal })
    // `stop` and `end` report why a node never became ready.
    current.ready.then(ready.resolve, () => {})
    return Object.assign(handle, current, { ready: ready.promise, stop })
  }
  const end = (fault: Error, exitCode: 1 | 2): void => {
    ready.reject(fault)
    options.onFatal?.(fault, exitCode)
  }
  const onFatal = (fault: Error, exitCode: 1 | 2): void => {
    // LevelDB refuses all writes once a compaction has run out of space, until it is reopened.
    const needsReopen = fault instanceof StoreNeedsRestart || isOutOfSpace(fault)
    if (!needsReopen || signal.aborted) return end(fault, exitCode)
    if (isDiskDamage(fault)) logger.log('warn', 'restarting to repair the store')
    else logger.log('warn', 'restarting to reopen the store')
    reopened = retryWhileTemporary(open, { logger, signal, deadline: Infinity }).then(
      () => onReopened(current),
      (error: Error) => {
        if (signal.aborted) return
        logger.log('fatal', 'node terminated', { reason: error.message })
        end(error, needsOperator(error) ? 2 : 1)
      }
    )
  }
  return await open()
}
