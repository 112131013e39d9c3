import { expect, test } from 'vitest'
import { Dialler } from '../../../../../src/base/transport/mesh/dialler.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'

const BOUNDS = { dialTimeoutMs: 3, upgradeTimeoutMs: 25 }

/** Returns after how many ms each of four dials to an address without a handshake is aborted. */
async function timeouts(isClient: boolean, acceptsTcp: boolean): Promise<number[]> {
  const sim = new Simulator('dialler')
  const durations: number[] = []
  const connect = (_: string, signal: AbortSignal, onConnected?: () => void) =>
    new Promise<never>((_, reject) => {
      if (acceptsTcp) onConnected?.()
      const start = sim.now
      signal.addEventListener('abort', () => {
        durations.push(Math.round(sim.now - start))
        reject(signal.reason)
      })
    })
  const dialler = new Dialler({ connect }, sim.spawn('dialler').timers, BOUNDS, isClient)
  while (durations.length < 4) {
    const failed = expect(dialler.connect('address')).rejects.toThrow('timed out')
    sim.runUntil(sim.now + 1_000)
    await failed
  }
  return durations
}

test('the limits of a client double while an address times out', async () => {
  expect(await timeouts(true, false)).toEqual([3, 6, 12, 12])
  expect(await timeouts(true, true)).toEqual([25, 50, 100, 100])
})

test('a node raises only its limit for the handshake', async () => {
  expect(await timeouts(false, false)).toEqual([3, 3, 3, 3])
  expect(await timeouts(false, true)).toEqual([25, 50, 100, 100])
})
