import { spawnSync } from 'node:child_process'
import process from 'node:process'
import { expect, test } from 'vitest'

const MODULE = new URL('../../../../src/cli/node/heap.ts', import.meta.url).href
const GIB = 1024 ** 3

/** V8's version tag for cached code covers its flags, so it changes only if V8 knows the flag. */
function changesFlags(call: string, flags: readonly string[] = []): boolean {
  const program = `
    const { cachedDataVersionTag } = await import('node:v8')
    const { disablePretenuring, keepHeapSmall, letHeapDouble } = await import('${MODULE}')
    const before = cachedDataVersionTag()
    ${call}
    console.log(cachedDataVersionTag() !== before)`
  const args = [...flags, '--no-warnings', '--input-type=module', '--eval', program]
  const { stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' })
  expect(stderr).toBe('')
  return JSON.parse(stdout)
}

test('the heap may double, unless memory is scarce or the user has chosen the growth', () => {
  expect(changesFlags(`letHeapDouble(${GIB})`)).toBe(true)
  expect(changesFlags(`letHeapDouble(${GIB / 2})`)).toBe(false)
  expect(changesFlags(`letHeapDouble(${GIB})`, ['--heap_growing_percent=20'])).toBe(false)
})

test('the heap is kept small only if memory is scarce', () => {
  expect(changesFlags(`keepHeapSmall(${GIB / 2})`)).toBe(true)
  expect(changesFlags(`keepHeapSmall(${GIB})`)).toBe(false)
})

test('pretenuring is disabled, unless the user has asked for it', () => {
  expect(changesFlags('disablePretenuring()')).toBe(true)
  expect(changesFlags('disablePretenuring()', ['--allocation-site-pretenuring'])).toBe(false)
})
