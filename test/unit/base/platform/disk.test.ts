import { mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ClassicLevel } from 'classic-level'
import { afterAll, expect, test } from 'vitest'
import { isOutOfSpace, isTemporaryFault, isUnwritable } from '../../../../src/base/platform/disk.ts'
import { toDiskFault } from '../../../../src/core/storage/level/faults.ts'

const root = mkdtempSync(join(tmpdir(), 'keymesh-disk-'))
afterAll(() => rmSync(root, { recursive: true }))

/** Makes Node.js and LevelDB write to `target`. Returns the checks that each fault passes. */
async function conditionsOf(name: string, target: string): Promise<unknown[]> {
  const directory = mkdtempSync(join(root, name))
  const file = join(directory, 'MANIFEST-000001')
  symlinkSync(target, file)
  const errors = [
    await writeFile(file, 'a').catch((error: Error) => error),
    await new ClassicLevel(directory).open().catch((error: Error) => error.cause)
  ]
  expect(errors).toMatchObject([{ syscall: expect.any(String) }, { code: 'LEVEL_IO_ERROR' }])
  return errors.map((error) => {
    const fault = toDiskFault(`write ${file}`, error)
    return [isOutOfSpace, isTemporaryFault, isUnwritable].filter((check) => check(fault))
  })
}

const linuxTest = test.runIf(process.platform === 'linux')

linuxTest('a full disk is recognized in the errors of Node.js and LevelDB', async () => {
  expect(await conditionsOf('data', '/dev/full')).toEqual([[isOutOfSpace], [isOutOfSpace]])
})

linuxTest.each(['openfiles', 'timed out', 'EPERM', 'a: quota exceeded'])(
  'the directory name "%s" does not change what a fault means',
  async (name) => {
    expect(await conditionsOf(name, join(root, 'missing', 'file'))).toEqual([[], []])
  }
)
