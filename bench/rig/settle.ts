import { setTimeout as wait } from 'node:timers/promises'
import { cpuMicros, total, writtenBytes } from './cpu.ts'
import { rounded } from './figures.ts'

/** Nodes are idle when they stay below both limits, each on average, for one interval. */
const IDLE = { coresMax: 0.05, bytesPerSecondMax: 500_000 }
const INTERVAL_SECONDS_MAX = 1.2

/** Waits until the nodes have finished their background work, or `secondsMax` have passed. */
export async function settle(
  pids: readonly number[],
  intervalSeconds: number,
  secondsMax: number
): Promise<{ settleSeconds: number; isSettled: boolean }> {
  const interval = Math.min(INTERVAL_SECONDS_MAX, intervalSeconds)
  const nodeSeconds = pids.length * interval
  const began = performance.now()
  for (;;) {
    const settleSeconds = rounded((performance.now() - began) / 1_000)
    const [micros, bytes] = [total(pids, cpuMicros), total(pids, writtenBytes)]
    await wait(1_000 * interval)
    const isSettled =
      total(pids, cpuMicros) - micros <= IDLE.coresMax * 1_000_000 * nodeSeconds &&
      total(pids, writtenBytes) - bytes <= IDLE.bytesPerSecondMax * nodeSeconds
    if (isSettled || settleSeconds >= secondsMax) return { settleSeconds, isSettled }
  }
}
