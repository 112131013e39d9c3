import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { ReadPacer } from '../../../../../src/core/server/requests/read-pacer.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'

const MIB = 1024 * 1024

/** Submits all reads in one turn, and returns their keys in the order in which they ran. */
function runBurst(reads: readonly (readonly [sender: string, key: string])[]): string[] {
  const sim = new Simulator('pacer')
  const { clock, timers } = sim.spawn('node')
  const pacer = new ReadPacer(clock, timers)
  const order: string[] = []
  const bytesPerTurn = new Map<number, number>()
  for (const [sender, name] of reads) {
    const key = utf8(name)
    const run = (): void => {
      const bytes = name === 'small' ? 10 : MIB
      order.push(name)
      bytesPerTurn.set(sim.now, (bytesPerTurn.get(sim.now) ?? 0) + bytes)
      pacer.onRead(key, bytes)
    }
    if (pacer.isSpent) pacer.defer({ sender, keys: [key], run })
    else run()
  }
  sim.runUntil(10_000)
  expect(order).toHaveLength(reads.length)
  expect(Math.max(...bytesPerTurn.values())).toBeLessThan(3.1 * MIB)
  return order
}

const burst = (keys: number) =>
  Array.from({ length: 200 }, (_, i) => ['a', `large ${i % keys}`] as const)

test.each([
  ['amid reads of a few large keys', [...burst(4), ['a', 'small'], ...burst(4)]],
  ['after reads of many large keys', [...burst(200), ['a', 'small']]],
  ['amid the reads of another sender', [...burst(200), ['b', 'small'], ...burst(200)]]
] as const)('a small read %s runs early', (_, reads) => {
  expect(runBurst(reads).indexOf('small')).toBeLessThan(10)
})
