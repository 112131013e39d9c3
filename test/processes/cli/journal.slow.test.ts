import { spawnSync } from 'node:child_process'
import { closeSync, fstatSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { BIN } from '../../support/processes/command.ts'

/** The standard error of `keymesh start`. systemd names the journal by its device and inode. */
function errorsOfStart(args: readonly string[], isJournal: boolean): string {
  using stack = new DisposableStack()
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-journal-'))
  stack.defer(() => rmSync(directory, { recursive: true }))
  const path = join(directory, 'stderr')
  const file = stack.adopt(openSync(path, 'w'), closeSync)
  const { dev, ino } = fstatSync(file, { bigint: true })
  const env = { JOURNAL_STREAM: `${dev}:${isJournal ? ino : ino + 1n}` }
  const options = { cwd: directory, env }
  spawnSync(process.execPath, [BIN, 'start', ...args], { ...options, stdio: [0, 'ignore', file] })
  return readFileSync(path, 'utf8')
}

test.each([
  ['a wrong setting', ['--partitions', 'many'], /^<3>keymesh: .*many/],
  ['a data directory that is a file', ['--bootstrap', '--data', 'stderr'], /^<[23]>keymesh: /m]
])('%s is an error in the journal, and has no priority elsewhere', (_, args, expected) => {
  expect(errorsOfStart(args, true)).toMatch(expected)
  expect(errorsOfStart(args, false)).toMatch(/^keymesh: /m)
})
