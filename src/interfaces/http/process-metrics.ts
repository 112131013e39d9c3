import type { Registry } from '@prometheus-io/client'

const RESOLUTION_MS = 10
/** A scrape resets the event-loop delays, which read as NaN until two ticks have passed. */
const TICKS = 3

let registry: Registry | undefined
let scrape: Promise<string> | undefined

/**
 * The default metrics of the Prometheus client, which all nodes of a process share. Measuring
 * starts at the first scrape, because it costs timers and a performance observer.
 */
export function processMetrics(): Promise<string> {
  scrape ??= collect().finally(() => {
    scrape = undefined
  })
  return scrape
}

async function collect(): Promise<string> {
  if (registry === undefined) {
    const { default: prometheus } = await import('@prometheus-io/client')
    registry = new prometheus.Registry()
    prometheus.collectDefaultMetrics({
      register: registry,
      eventLoopMonitoringPrecision: RESOLUTION_MS
    })
  }
  for (let i = 0; i < TICKS; i++) await new Promise((resolve) => setTimeout(resolve, RESOLUTION_MS))
  return await registry.metrics()
}
