import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import {
  cgroupLimit,
  memoryLimit,
  reservedCodeBytes,
  WORKER_VARIABLE
} from '../../../../src/base/platform/memory-limit.ts'

const MODULE = new URL('../../../../src/base/platform/memory-limit.ts', import.meta.url)
const PROGRAM = `process.stdout.write(String((await import('${MODULE}')).memoryLimit()))`

test.runIf(process.platform === 'linux')('`ulimit -d` lowers the memory limit', () => {
  const kib = 512 * 1024 + reservedCodeBytes() / 1024
  const script = `ulimit -d ${kib} && exec "$0" --no-warnings --input-type=module -e "$1"`
  const output = execFileSync('sh', ['-c', script, process.execPath, PROGRAM])
  expect(Number(output) / 1024 ** 2).toBeCloseTo(512, -1)
})

test('the workers of a supervisor share the memory', () => {
  const env = { ...process.env, [WORKER_VARIABLE]: '4' }
  const args = ['--no-warnings', '--input-type=module', '-e', PROGRAM]
  expect(Number(execFileSync(process.execPath, args, { env }))).toBe(Math.floor(memoryLimit() / 4))
})

test.each([
  ['0::/a/b', { 'a/b/memory.max': 'max', 'a/memory.max': '700' }, 700],
  ['0::/a/b', { 'a/b/memory.max': '800', 'a/memory.max': 'max', 'a/memory.high': '600' }, 600],
  ['0::/', { 'memory.max': '500' }, 500],
  ['0::/a', { 'a/memory.max': 'max', 'other/memory.max': '100' }, Infinity],
  ['5:cpu:/a\n4:memory:/a/b\n0::/', { 'memory/a/memory.limit_in_bytes': '400' }, 400],
  ['', {}, Infinity]
])('the cgroup %j with the files %j has a limit of %d', (own, files, bytes) => {
  const root = mkdtempSync(join(tmpdir(), 'keymesh-cgroups-'))
  onTestFinished(() => rmSync(root, { recursive: true }))
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root, name)), { recursive: true })
    writeFileSync(join(root, name), `${text}\n`)
  }
  expect(cgroupLimit(`${own}\n`, root)).toBe(bytes)
})
