import { expect, test } from 'vitest'
import type { KeyMesh } from '../../../src/client/api.ts'
import { CLOSED_MS_MIN } from '../../../src/core/state/sessions.ts'
import { keyIn, LOG_COUNTS, runProgram } from './program.ts'

const TABS = 12

test.each(LOG_COUNTS)('clients go on after their sessions are evicted (%i logs)', async (logs) => {
  const options = { logs, stateLimits: { sessionsMax: 10 } }
  await runProgram('eviction', options, async ({ clients: [kv], connect, runtime }) => {
    const keys = [keyIn(0, 'n'), keyIn(1, 'n')]
    const increments = keys.map((increment) => ({ increment, by: 1 }))
    const lock = await kv.lock(keyIn(0, 'lock'), { ttl: 60_000 })
    const tabs = await Promise.all(Array.from({ length: TABS }, (_, i) => connect(`tab${i}`)))
    // With a range, the anchor prepares its part first instead of last.
    const scanAndWrite = (tab: KeyMesh) =>
      tab.transaction(async (tx) => {
        for await (const { key } of tx.scan({ prefix: 'none/' })) tx.delete(key)
        for (const key of keys) tx.put(key, Number(await tx.get(key)) + 1)
      })
    for (const [i, tab] of [...tabs, ...tabs].entries()) {
      await (i % 3 === 2 ? scanAndWrite(tab) : tab.batch(increments))
      await runtime.sleep(CLOSED_MS_MIN / 5)
    }
    expect(lock.signal.aborted).toBe(false)
    await lock.release()
    expect(await kv.getMany(keys)).toEqual([2 * TABS, 2 * TABS])
  })
})
