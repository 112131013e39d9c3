import { spawnSync } from 'node:child_process'
import process from 'node:process'
import zlib from 'node:zlib'
import { expect, test } from 'vitest'
import { crc32, loadCrcAddon } from '../../../../src/base/platform/crc32.ts'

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

test('the addon computes the checksum of zlib, for any view and initial value', async () => {
  await loadCrcAddon()
  const source = Uint8Array.from({ length: 70_000 }, (_, i) => (i * i) >>> 3)
  let checksum = 0
  for (let length = 500; length < 69_000; length += 1 + (length >>> 6)) {
    const data = source.subarray(length % 17, (length % 17) + length)
    expect(crc32(data, checksum)).toBe(zlib.crc32(data, checksum))
    checksum = crc32(data, checksum)
  }
})

test('zlib remains in use if the addon has no binary', () => {
  const program = `
    process.env.NAPI_RS_NATIVE_LIBRARY_PATH = '/missing.node'
    await (await import('${MODULE}')).loadCrcAddon().catch(() => console.log('rejected'))
    console.log(crc32(new Uint8Array(1_000)))`
  expect(run(program)).toBe(`rejected\n${zlib.crc32(new Uint8Array(1_000))}\n`)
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
