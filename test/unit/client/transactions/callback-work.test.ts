import { expect, test } from 'vitest'
import { realClock, realTimers } from '../../../../src/base/platform/system.ts'
import { CallbackWork } from '../../../../src/client/transactions/callback-work.ts'

// An embedded node replies within a `soon` task, and no promise reaction runs between such tasks.
test('the commit waits for what follows a read that ends in a `soon` task', async () => {
  const work = new CallbackWork({ clock: realClock, timers: realTimers })
  const read = () =>
    new Promise<void>((resolve) => {
      work.beginRead()
      realTimers.soon(() => {
        resolve()
        work.endRead()
      })
    })
  let reads = 0
  const forgotten = (async () => {
    for (; reads < 3; reads++) await read()
  })()
  expect(await new Promise((resolve) => work.finish(() => resolve(reads)))).toBe(3)
  await forgotten
})
