import { spawnSync } from 'node:child_process'
import process from 'node:process'
import zlib from 'node:zlib'
import { expect, test } from 'vitest'
import { crc32 } from '../../../../src/base/platform/crc32.ts'

const MODULE = new URL('../../../../src/base/platform/crc32.ts', import.meta.url).href

function run(program: string, flags: readonly string[] = []) {
  const source = `const { crc32 } = await import('${MODULE}')\n${program}`
  const args = [...flags, '--no-warnings', '--input-type=module', '--eval', source]
  const { stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' })
  return stdout + stderr.slice(0, 100)
}

test('short and long data have the checksum of zlib', () => {
  for (let length = 130; length >= 0; length--) {
    const data = Uint8Array.from({ length }, (_, i) => 31 * i + length)
    expect(crc32(data, length)).toBe(zlib.crc32(data, length))
  }
})

test('no flag of V8 changes', () => {
  const program = `
    const { cachedDataVersionTag } = await import('node:v8')
    const before = cachedDataVersionTag()
    crc32(new Uint8Array(100))
    console.log(cachedDataVersionTag() === before)`
  expect(run(program)).toBe('true\n')
})

// The optimized loop depends on an object that is garbage, so a collection discards its code. The
// ballast makes a collection due as soon as the arrays are moved off the heap.
test('a garbage collection that discards the optimized caller does not abort Node.js', () => {
  const program = `
    function checksumAll(arrays, extra) {
      let bits = 0
      for (let i = 0; i < arrays.length; i++) {
        if (extra) bits += extra.get()
        bits ^= crc32(arrays[i]) & 1
      }
      return bits
    }
    const create = (length) => Array.from({ length }, () => new Uint8Array(64))
    const [many, few] = [create(300_000), create(10)]
    gc()
    let extra = eval('({ unique: 1, get() { return 0 } })')
    for (const one of [checksumAll, crc32, (await import('node:zlib')).crc32])
      %PrepareFunctionForOptimization(one)
    for (const one of [extra, extra, null]) checksumAll(few, one)
    ;%OptimizeFunctionOnNextCall(checksumAll)
    checksumAll(few, null)
    extra = null
    await new Promise(setImmediate)
    globalThis.ballast = new ArrayBuffer(48 * 2 ** 20)
    console.log(checksumAll(many, null))`
  const collections = ['--gc-global', '--no-incremental-marking', '--retain-maps-for-n-gc=0']
  expect(run(program, ['--allow-natives-syntax', '--expose-gc', ...collections])).toBe('0\n')
})
