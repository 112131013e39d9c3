import { spawnSync } from 'node:child_process'
import process from 'node:process'
import { expect, test } from 'vitest'

const MODULE = new URL('../../../../src/cli/node/heap.ts', import.meta.url).href
const GIB = 1024 ** 3

/** V8's version tag for cached code covers its flags, so it changes only if V8 knows the flag. */
function changesFlags(memoryBytes: number, flags: readonly string[] = []): boolean {
  const program = `
    const { cachedDataVersionTag } = await import('node:v8')
    const { letHeapDouble } = await import('${MODULE}')
    const before = cachedDataVersionTag()
    letHeapDouble(${memoryBytes})
    console.log(cachedDataVersionTag() !== before)`
  const args = [...flags, '--no-warnings', '--input-type=module', '--eval', program]
  const { stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' })
  expect(stderr).toBe('')
  return JSON.parse(stdout)
}

test('the heap may double, unless memory is scarce or the user has chosen the growth', () => {
  expect(changesFlags(GIB)).toBe(true)
  expect(changesFlags(GIB / 2)).toBe(false)
  expect(changesFlags(GIB, ['--heap_growing_percent=20'])).toBe(false)
})
