import { spawnSync } from 'node:child_process'
import process from 'node:process'
import { expect, test } from 'vitest'

const MODULE = new URL('../../../src/cli/heap.ts', import.meta.url).href
const GIB = 1024 ** 3

/** V8's version tag for cached code covers its flags, so it changes only if V8 knows the flag. */
function changesFlags(call: string, flags: readonly string[] = []): boolean {
  const program = `
    const { cachedDataVersionTag } = await import('node:v8')
    Object.assign(globalThis, await import('${MODULE}'))
    const before = cachedDataVersionTag()
    ${call}
    console.log(cachedDataVersionTag() !== before)`
  return JSON.parse(run(program, flags))
}

function run(program: string, flags: readonly string[] = []): string {
  const args = [...flags, '--no-warnings', '--input-type=module', '--eval', program]
  const { stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' })
  expect(stderr).toBe('')
  return stdout
}

test('the heap may double, unless memory is very scarce or the user has chosen the growth', () => {
  expect(changesFlags(`letHeapGrow(${GIB})`)).toBe(true)
  expect(changesFlags(`letHeapGrow(${GIB / 4})`)).toBe(false)
  expect(changesFlags(`letHeapGrow(${GIB})`, ['--heap_growing_percent=20'])).toBe(false)
})

test('a size of the young generation in NODE_OPTIONS is kept', () => {
  const call = `limitYoungGeneration()
    for (let i = 0, kept = []; i < 3_000_000; i++) {
      kept[i % 300_000] = { list: [i] }
      if (i % 10_000 === 0) await new Promise(setImmediate)
    }`
  const flags = ['--no-allocation-site-pretenuring']
  expect(changesFlags(call, flags)).toBe(true)
  const setOption = `process.env.NODE_OPTIONS = '--max-semi-space-size=64'`
  expect(changesFlags(`${setOption}\n${call}`, flags)).toBe(false)
})

test('a command limits the growth, unless the user has chosen it', () => {
  expect(changesFlags('limitHeapGrowth()')).toBe(true)
  expect(changesFlags('limitHeapGrowth()', ['--heap-growing-percent=20'])).toBe(false)
})

test('the heap is kept small only if memory is scarce', () => {
  expect(changesFlags(`keepHeapSmall(${GIB / 2})`)).toBe(true)
  expect(changesFlags(`keepHeapSmall(${GIB})`)).toBe(false)
})

test('pretenuring is disabled, unless the user has asked for it', () => {
  expect(changesFlags('disablePretenuring()')).toBe(true)
  expect(changesFlags('disablePretenuring()', ['--allocation-site-pretenuring'])).toBe(false)
})

test('TurboFan is postponed, unless the user has chosen when it starts', () => {
  expect(changesFlags('postponeTurboFan()')).toBe(true)
  expect(changesFlags('postponeTurboFan()', ['--invocation-count-for-turbofan=9'])).toBe(false)
})

test('the young generation stays within 32 MiB although many objects survive', () => {
  const program = `
    const { getHeapSpaceStatistics } = await import('node:v8')
    const { limitYoungGeneration } = await import('${MODULE}')
    limitYoungGeneration()
    const kept = []
    for (let i = 0; i < 8_000_000; i++) {
      kept[i % 300_000] = { list: [i] }
      if (i % 10_000 === 0) await new Promise(setImmediate)
    }
    console.log(getHeapSpaceStatistics().find((one) => one.space_name === 'new_space').space_size)`
  expect(Number(run(program, ['--no-allocation-site-pretenuring']))).toBeLessThanOrEqual(GIB / 32)
})

/** The growth in MiB that V8 allows before the next full collection. An object takes 40 bytes. */
function allowedGrowthMib(memoryBytes: number, bufferMib = 0, objects = 300_000): number {
  const program = `
    const { PerformanceObserver, constants } = await import('node:perf_hooks')
    const { keepHeapSmall, letHeapGrow } = await import('${MODULE}')
    letHeapGrow(${memoryBytes})
    keepHeapSmall(${memoryBytes})
    globalThis.buffer = new Uint8Array(${bufferMib} * 2 ** 20)
    globalThis.live = Array.from({ length: ${objects} }, (_, i) => ({ i }))
    let isCollected = false
    new PerformanceObserver((list) => {
      for (const { detail } of list.getEntries())
        if (detail.flags & constants.NODE_PERFORMANCE_GC_FLAGS_FORCED) isCollected = true
    }).observe({ entryTypes: ['gc'] })
    gc()
    while (!isCollected) await new Promise(setImmediate)
    gc()`
  // V8 adds the young generation, which `limitYoungGeneration` cannot limit within one turn.
  const trace = run(program, ['--expose-gc', '--trace-gc-verbose', '--max-semi-space-size=16'])
  const limits = trace.matchAll(/HeapController\] Limit: old size: (\d+) KB, new limit: (\d+) KB/g)
  const [, size, limit] = [...limits].at(-1) ?? []
  return (Number(limit) - Number(size)) / 1024
}

test('with ample memory, a small heap has room for 64 MiB of buffers that are garbage', () => {
  expect(allowedGrowthMib(2 * GIB)).toBeGreaterThan(64)
  expect(allowedGrowthMib(GIB)).toBeLessThan(64)
})

test('a heap beside large caches may only double', () => {
  expect(allowedGrowthMib(2 * GIB, 200)).toBeLessThan(64)
})

test('with 512 MiB, only a small heap may double, and not beside large caches', () => {
  expect(allowedGrowthMib(GIB / 2, 0, 500_000)).toBeGreaterThan(32)
  expect(allowedGrowthMib(GIB / 2, 200, 500_000)).toBeLessThan(32)
  expect(allowedGrowthMib(GIB / 2, 0, 2_500_000)).toBeLessThan(80)
})
