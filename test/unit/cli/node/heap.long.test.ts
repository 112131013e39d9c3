import { spawnSync } from 'node:child_process'
import process from 'node:process'
import { expect, test } from 'vitest'

const MODULE = new URL('../../../../src/cli/node/heap.ts', import.meta.url).href
const GIB = 1024 ** 3

/** V8's version tag for cached code covers its flags, so it changes only if V8 knows the flag. */
function changesFlags(call: string, flags: readonly string[] = []): boolean {
  const program = `
    const { cachedDataVersionTag } = await import('node:v8')
    const { disablePretenuring, keepHeapSmall, letHeapGrow } = await import('${MODULE}')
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

test('the heap may double, unless memory is scarce or the user has chosen the growth', () => {
  expect(changesFlags(`letHeapGrow(${GIB})`)).toBe(true)
  expect(changesFlags(`letHeapGrow(${GIB / 2})`)).toBe(false)
  expect(changesFlags(`letHeapGrow(${GIB})`, ['--heap_growing_percent=20'])).toBe(false)
})

test('the heap is kept small only if memory is scarce', () => {
  expect(changesFlags(`keepHeapSmall(${GIB / 2})`)).toBe(true)
  expect(changesFlags(`keepHeapSmall(${GIB})`)).toBe(false)
})

test('pretenuring is disabled, unless the user has asked for it', () => {
  expect(changesFlags('disablePretenuring()')).toBe(true)
  expect(changesFlags('disablePretenuring()', ['--allocation-site-pretenuring'])).toBe(false)
})

test('with ample memory, buffers that are garbage cause few full collections', () => {
  const countCollections = (memoryBytes: number): number => {
    const program = `
      const { PerformanceObserver, constants } = await import('node:perf_hooks')
      const { letHeapGrow } = await import('${MODULE}')
      letHeapGrow(${memoryBytes})
      globalThis.live = Array.from({ length: 300_000 }, (_, i) => ({ i }))
      let count = 0
      new PerformanceObserver((list) => {
        for (const { detail } of list.getEntries())
          if (detail.kind === constants.NODE_PERFORMANCE_GC_MAJOR) count++
      }).observe({ entryTypes: ['gc'] })
      for (let i = 0; i < 10_000; i++) {
        globalThis.garbage = new Uint8Array(64_000)
        await new Promise(setImmediate)
      }
      console.log(count)`
    return Number(run(program))
  }
  expect(2 * countCollections(2 * GIB)).toBeLessThan(countCollections(GIB))
})
