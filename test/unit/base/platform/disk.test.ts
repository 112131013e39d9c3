import { mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { constants, tmpdir } from 'node:os'
import { join } from 'node:path'
import { getSystemErrorName } from 'node:util'
import { ClassicLevel } from 'classic-level'
import { afterAll, expect, test } from 'vitest'
import { isOutOfSpace, isTemporaryFault, isUnwritable } from '../../../../src/base/platform/disk.ts'
import { isFileError } from '../../../../src/core/storage/disk/file-errors.ts'
import { toDiskFault } from '../../../../src/core/storage/leveldb/database/faults.ts'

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

test.skipIf(process.platform === 'win32').each([
  ['EDQUOT', isOutOfSpace],
  ['ESTALE', isTemporaryFault]
] as const)('%s is recognized although Node.js has no name for it', (name, check) => {
  const errno = -constants.errno[name]
  const code = getSystemErrorName(errno)
  const error = Object.assign(new Error(`${code}: ${code}, write`), { errno, code })
  expect([check(toDiskFault('write', error)), isFileError(error)]).toEqual([true, true])
})
