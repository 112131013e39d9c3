import { expect, test } from 'vitest'
import { TurnEnd } from '../../../src/platform/system.ts'

/** A turn end whose turns the test ends: `turns` are those that wait. */
function manualTurnEnd(): { readonly end: TurnEnd; readonly turns: (() => void)[] } {
  const turns: (() => void)[] = []
  return { end: new TurnEnd((run) => turns.push(run)), turns }
}

test('goal: what work of a turn asks for ends with it, and what carries it away comes last', () => {
  const { end, turns } = manualTurnEnd()
  const order: string[] = []
  end.last(() => order.push('leaves'))
  end.soon(() => {
    order.push('first')
    end.last(() => order.push('leaves, too'))
    end.soon(() => order.push('third'))
  })
  end.soon(() => order.push('second'))
  expect(order).toEqual([])
  expect(turns).toHaveLength(1)
  turns.shift()?.()
  expect(order).toEqual(['first', 'second', 'third', 'leaves', 'leaves, too'])
  expect(turns).toEqual([])
  end.soon(() => order.push('next turn'))
  turns.shift()?.()
  expect(order.at(-1)).toBe('next turn')
})

test('goal: what always asks for more lets the network have its turn', () => {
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

test('goal: what throws takes nobody with it', () => {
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
