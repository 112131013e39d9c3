import { setTimeout as pause } from 'node:timers/promises'
import { errorMessage } from '../../base/platform/errors.ts'
import type { Logger } from '../../base/platform/logger.ts'
import { cpuMs } from '../../base/platform/process-usage.ts'
import { ScratchCluster } from './scratch-cluster.ts'
import { ScratchLoad } from './scratch-load.ts'

// This imitates a load, so keep it only while it makes a new cluster faster. With version 0.1.0 on
// two cores, ten idle seconds raised the HTTP puts per second from 4,269 to 4,600 (`npm run
// bench:peers -- --parts new`).

export interface WarmUpOptions {
  readonly logger: Logger
  /** Ends the warm-up early. */
  readonly signal: AbortSignal
  /** Counts the work of the real node, in requests, applied commands and KiB of snapshots. */
  readonly realWork: () => number
  readonly limits?: Partial<typeof LIMITS>
}

/** The warm-up ends at the first of these limits. The CPU time is that of the whole process. */
const LIMITS = { requests: 20_000, cpuMs: 8_000, durationMs: 60_000 }
/** The warm-up pauses while the real node handles more requests and commands per INTERVAL_MS. */
const IDLE_WORK_MAX = 5
/**
 * With this many, it ends. That load warms the node up, and a second cluster would slow it down.
 */
const LOAD_WORK_MIN = 50
/**
 * A load often follows the start at once, so the scratch cluster waits for these idle intervals.
 */
const IDLE_INTERVALS_MIN = 20
const INTERVAL_MS = 100

/**
 * Sends requests to a throwaway in-memory cluster while the real node is idle, so that V8 has
 * optimized the request path before real load arrives. Never rejects, because the warm-up is
 * optional.
 */
export async function warmUp(options: WarmUpOptions): Promise<void> {
  const { logger } = options
  const cluster = new ScratchCluster()
  const startedAt = performance.now()
  try {
    const requests = await exercise(cluster, options).finally(() => cluster.close())
    const tookMs = Math.round(performance.now() - startedAt)
    logger.log('info', 'warm-up ended', { requests, tookMs })
  } catch (error) {
    logger.log('warn', 'warm-up failed', { reason: errorMessage(error) })
  }
}

/** Returns the number of requests that the scratch cluster has served. */
async function exercise(cluster: ScratchCluster, options: WarmUpOptions): Promise<number> {
  const { signal, realWork } = options
  const limits = { ...LIMITS, ...options.limits }
  const { requests, durationMs } = limits
  const deadline = performance.now() + durationMs
  const cpuMsMax = cpuMs() + limits.cpuMs
  let urls: URL[] | undefined
  let load: ScratchLoad | undefined
  let idleIntervals = 0
  try {
    while (!signal.aborted && performance.now() < deadline && cpuMs() < cpuMsMax) {
      if (cluster.fault !== undefined) throw cluster.fault
      const workBefore = realWork()
      if (idleIntervals >= IDLE_INTERVALS_MIN) urls ??= await cluster.open()
      if (idleIntervals > 0 && urls !== undefined && cluster.isReady) {
        load ??= new ScratchLoad(urls, cluster.token)
        await load.run(INTERVAL_MS)
        if (load.completed >= requests) break
      } else await pause(INTERVAL_MS)
      const work = realWork() - workBefore
      if (urls !== undefined && work >= LOAD_WORK_MIN) break
      idleIntervals = work <= IDLE_WORK_MAX ? idleIntervals + 1 : 0
      if (load !== undefined) cluster.setPaused(idleIntervals === 0)
    }
    return load?.completed ?? 0
  } finally {
    load?.close()
  }
}
