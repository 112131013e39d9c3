import { setTimeout as wait } from 'node:timers/promises'
import type { Random } from '../../../src/base/platform/random.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import { type FaultContext, randomDuration } from './fault.ts'

/** Any of `partitions` logs, but mostly one for all partitions or one for each. */
export function drawLogs(random: Random, partitions: number): number {
  return pick(random, [1, 1, 1 + random.below(partitions), partitions])
}

/**
 * Runs `inject`, and in two of three rounds also splits or merges logs. The changes start a little
 * earlier than the fault, and go on until it has ended.
 */
export async function withLogChanges<T>(
  context: FaultContext,
  inject: () => Promise<T>
): Promise<T> {
  const { cluster, log } = context
  // How many numbers are drawn depends on timing, so the fault must not draw from the same source.
  const own = { ...context, random: context.random.fork('logs') }
  const { partitions } = cluster.options
  if (partitions === 1 || own.random.below(3) === 0) return await inject()
  const change = async (): Promise<void> => {
    const logs = drawLogs(own.random, partitions)
    if (await cluster.changeSettings({ logs })) log(`set logs to ${logs}`)
    await wait(randomDuration(own, 300, 3_000))
  }
  await change()
  let isOver = false
  const injecting = inject().finally(() => {
    isOver = true
  })
  const changing = async (): Promise<void> => {
    while (!isOver) await change()
  }
  const [result] = await Promise.all([injecting, changing()])
  return result
}
