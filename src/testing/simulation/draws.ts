import type { Random } from '../../base/platform/random.ts'

export function pick<T>(random: Random, from: readonly T[]): T {
  return from[random.below(from.length)] as T
}

export function between(random: Random, [least, limit]: readonly [number, number]): number {
  return least + random.below(Math.max(1, limit - least))
}

export function shuffled<T>(random: Random, from: readonly T[]): T[] {
  const out = [...from]
  for (let i = out.length - 1; i > 0; i--) {
    const j = random.below(i + 1)
    const swapped = out[i] as T
    out[i] = out[j] as T
    out[j] = swapped
  }
  return out
}
