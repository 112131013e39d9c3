import { spawnSync } from 'node:child_process'
import fs from 'node:fs'
import path from 'node:path'
import process from 'node:process'
import { expect, test } from 'vitest'
import { temporaryDirectory } from '../../support/storage/layouts.ts'

/** Runs the real launcher in a package whose command is `source`. */
function exitCodeOf(source: string): number | null {
  const root = temporaryDirectory()
  const cli = path.join(root, 'dist', 'cli')
  fs.cpSync('bin', path.join(root, 'bin'), { recursive: true })
  fs.mkdirSync(cli, { recursive: true })
  fs.writeFileSync(path.join(root, 'package.json'), '{ "type": "module" }')
  fs.writeFileSync(path.join(cli, 'hang-up.js'), 'export const ignoresHangUp = () => false')
  fs.writeFileSync(path.join(cli, 'run-bundle.js'), source)
  return spawnSync(process.execPath, [path.join(root, 'bin', 'keymesh.js'), 'get']).status
}

test('a command that waits for something that can no longer happen exits with 13', () => {
  expect(exitCodeOf('await new Promise(() => {})')).toBe(13)
})

test('a command that ends keeps its own exit code', () => {
  expect(exitCodeOf('await new Promise((done) => setImmediate(done))')).toBe(0)
  expect(exitCodeOf('process.exitCode = 3')).toBe(3)
})
