import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import {
  KeyOrderBudget,
  KeyOrderCache
} from '../../../../../src/core/storage/cache/key-order-cache.ts'
import { scaled } from '../../../../scale.ts'

test('cached keys match the stored ones, although writes overtake reads', () => {
  const random = seededRandom('key order')
  const drawKey = (): string => String(10 + random.below(40))
  const cache = new KeyOrderCache(new KeyOrderBudget(10_000))
  const stored = new Set<string>()
  const reads: (() => void)[] = []
  let hits = 0
  const write = (key: string, value: Uint8Array | undefined): void => {
    if (value === undefined) stored.delete(key)
    else stored.add(key)
    cache.onChange(utf8(key), value)
  }
  const scan = ([gte = '', lt = '']: string[], limit: number, reverse: boolean): void => {
    const range = { gte: utf8(gte), lt: utf8(lt), reverse }
    const all = [...stored].filter((key) => gte <= key && key < lt).sort()
    const keys = (reverse ? all.reverse() : all).slice(0, limit)
    const found = cache.find(range, limit)
    if (found !== undefined) hits++
    expect(String(found ?? keys)).toBe(String(keys))
    const endFill = cache.beginFill(range)
    const next = utf8(`${keys.at(-1)}${reverse ? '' : '\0'}`)
    reads.push(() => endFill(keys.map(utf8), keys.length < limit ? undefined : next))
  }
  for (let step = 0; step < scaled(3_000, 100_000); step++) {
    scan([drawKey(), drawKey()].sort(), 1 + random.below(5), random.below(2) === 0)
    write(drawKey(), random.below(2) === 0 ? undefined : utf8('value'))
    if (random.below(2) === 0) for (const finish of reads.splice(0)) finish()
  }
  expect(hits).toBeGreaterThan(1_000)
})

test('a large value, a full budget or a snapshot drops cached keys', () => {
  const range = { gte: utf8('a'), lt: utf8('z') }
  const cache = new KeyOrderCache(new KeyOrderBudget(1_000))
  for (const drop of [
    () => cache.onChange(utf8('b'), new Uint8Array(5_000)),
    () => cache.onChange(utf8('b'.repeat(1_000)), utf8('')),
    () => cache.clear()
  ]) {
    cache.beginFill(range)([])
    expect(cache.find(range, 1)).toEqual([])
    const endFill = cache.beginFill(range)
    drop()
    endFill([])
    expect(cache.find(range, 1)).toBeUndefined()
  }
})
