import { execFileSync } from 'node:child_process'
import { expect, test } from 'vitest'

const MODULE = new URL('../../../../src/base/platform/memory-limit.ts', import.meta.url)

test.runIf(process.platform === 'linux')('`ulimit -d` lowers the memory limit', () => {
  const program = `process.stdout.write(String((await import('${MODULE}')).memoryLimit()))`
  const script = 'ulimit -d 524288 && exec "$0" --no-warnings --input-type=module -e "$1"'
  const output = execFileSync('sh', ['-c', script, process.execPath, program])
  expect(Number(output)).toBe(512 * 1024 * 1024)
})
