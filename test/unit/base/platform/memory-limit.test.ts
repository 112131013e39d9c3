import { execFileSync } from 'node:child_process'
import { expect, test } from 'vitest'
import { reservedCodeBytes } from '../../../../src/base/platform/memory-limit.ts'

const MODULE = new URL('../../../../src/base/platform/memory-limit.ts', import.meta.url)

test.runIf(process.platform === 'linux')('`ulimit -d` lowers the memory limit', () => {
  const program = `process.stdout.write(String((await import('${MODULE}')).memoryLimit()))`
  const kib = 512 * 1024 + reservedCodeBytes() / 1024
  const script = `ulimit -d ${kib} && exec "$0" --no-warnings --input-type=module -e "$1"`
  const output = execFileSync('sh', ['-c', script, process.execPath, program])
  expect(Number(output) / 1024 ** 2).toBeCloseTo(512, -1)
})
