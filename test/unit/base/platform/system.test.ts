import { expect, test } from 'vitest'
import {
  realClock,
  realTimers,
  systemRandom,
  TurnEnd
} from '../../../../src/base/platform/system.ts'

test('soon runs asynchronously and before timers', async () => {
  const order: string[] = []
  const all = new Promise<void>((resolve) => realTimers.after(5, resolve))
  realTimers.soon(() => order.push('soon'))
  realTimers.soon(() => order.push('then'))
  order.push('now')
  await all
  expect(order).toEqual(['now', 'soon', 'then'])
})

test('a cancelled timer does not fire, and can be cancelled again', async () => {
  const fired: string[] = []
  const cancel = realTimers.after(1, () => fired.push('cancelled'))
  cancel()
  cancel()
  await new Promise<void>((resolve) => realTimers.after(10, resolve))
  expect(fired).toEqual([])
})

test('the monotonic clock advances by the delay of a timer', async () => {
  const start = realClock.monotonic()
  await new Promise<void>((resolve) => realTimers.after(20, resolve))
  const waited = realClock.monotonic() - start
  expect(waited).toBeGreaterThanOrEqual(19)
  expect(Number.isInteger(realClock.wall())).toBe(true)
})

test('system random numbers cover their range and fill large arrays', () => {
  const random = systemRandom()
  const seen = new Set<number>()
  for (let i = 0; i < 400; i++) seen.add(random.below(6))
  expect([...seen].sort()).toEqual([0, 1, 2, 3, 4, 5])
  expect(random.below(1)).toBe(0)
  const bytes = random.fork('any').bytes(150_000)
  expect(bytes.subarray(140_000).some((byte) => byte !== 0)).toBe(true)
})

/** The test ends each turn by calling the next function in `turns`. */
function manualTurnEnd(): { readonly end: TurnEnd; readonly turns: (() => void)[] } {
  const turns: (() => void)[] = []
  return { end: new TurnEnd((run) => turns.push(run)), turns }
}

test('a task for the next turn runs after the last tasks of this one', () => {
  const { end, turns } = manualTurnEnd()
  const order: string[] = []
  end.nextTurn(() => order.push('next'))
  end.soon(() => end.last(() => order.push('last')))
  for (const turn of turns) turn()
  expect(order).toEqual(['last', 'next'])
})

test('nested soon tasks run in the same turn, before last tasks', () => {
  const { end, turns } = manualTurnEnd()
  const order: string[] = []
  end.last(() => order.push('last'))
  end.soon(() => {
    order.push('first')
    end.last(() => order.push('last too'))
    end.soon(() => order.push('third'))
  })
  end.soon(() => order.push('second'))
  expect(order).toEqual([])
  expect(turns).toHaveLength(1)
  turns.shift()?.()
  expect(order).toEqual(['first', 'second', 'third', 'last', 'last too'])
  expect(turns).toEqual([])
  end.soon(() => order.push('next turn'))
  turns.shift()?.()
  expect(order.at(-1)).toBe('next turn')
})

test('a task that keeps rescheduling itself yields to the event loop', () => {
  const { end, turns } = manualTurnEnd()
  let runs = 0
  const again = (): void => {
    runs++
    end.soon(again)
  }
  end.soon(again)
  turns.shift()?.()
  const first = runs
  expect(turns).toHaveLength(1)
  turns.shift()?.()
  expect(runs).toBe(2 * first)
})

test('a task that throws does not drop the other tasks', () => {
  const { end, turns } = manualTurnEnd()
  const ran: string[] = []
  end.soon(() => {
    throw new Error('planted')
  })
  end.soon(() => ran.push('soon'))
  end.last(() => ran.push('last'))
  expect(() => turns.shift()?.()).toThrow('planted')
  turns.shift()?.()
  expect(ran).toEqual(['soon', 'last'])
})
