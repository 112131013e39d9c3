import { setTimeout as wait } from 'node:timers/promises'
import type { Random } from '../../../src/platform/random.ts'
import type { Arena } from '../arena.ts'
import { busiest, duration, type Fault, majority, NO_OBSTACLE, one } from './fault.ts'

/** Pauses nodes with SIGSTOP. */
export const pause: Fault = {
  name: 'pause',
  obstacle: NO_OBSTACLE,
  strike: async (scene) => {
    const { arena, random, note } = scene
    const nodes = await victims(arena, random)
    const ms = duration(scene, 100, 15_000)
    note(`pause ${nodes.join(', ')} for ${ms} ms`)
    arena.pause(...nodes)
    await wait(ms)
    arena.resume()
    return []
  }
}

/** Pauses nodes repeatedly, for both less and more than the election timeout. */
export const stutter: Fault = {
  name: 'stutter',
  obstacle: NO_OBSTACLE,
  strike: async (scene) => {
    const { arena, random, note } = scene
    const nodes = await victims(arena, random)
    const times = 3 + random.below(8)
    note(`pause and resume ${nodes.join(', ')}, ${times} times`)
    for (let left = times; left > 0; left--) {
      arena.pause(...nodes)
      await wait(duration(scene, 50, 2_500))
      arena.resume()
      await wait(duration(scene, 5, 1_000))
    }
    return []
  }
}

async function victims(arena: Arena, random: Random): Promise<readonly number[]> {
  switch (random.below(5)) {
    case 0:
      return arena.all
    case 1:
      return majority(random, arena.all)
    case 2:
      return [one(random, arena.all)]
    default:
      return [await busiest(arena)]
  }
}
