import { expect, test } from 'vitest'
import { TurnEnd } from '../../../src/platform/system.ts'

/** The test ends each turn by calling the next function in `turns`. */
function manualTurnEnd(): { readonly end: TurnEnd; readonly turns: (() => void)[] } {
  const turns: (() => void)[] = []
  return { end: new TurnEnd((run) => turns.push(run)), turns }
}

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
