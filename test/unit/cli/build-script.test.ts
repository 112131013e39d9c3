import { spawnSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import process from 'node:process'
import { expect, onTestFinished, test } from 'vitest'

test('an interrupted build keeps the previous dist', () => {
  const cwd = mkdtempSync(join(tmpdir(), 'keymesh-build-'))
  onTestFinished(() => rmSync(cwd, { recursive: true }))
  const bin = join(cwd, 'node_modules', 'typescript', 'bin')
  for (const folder of [bin, join(cwd, 'dist', 'previous')]) mkdirSync(folder, { recursive: true })
  writeFileSync(join(bin, 'tsc'), "process.kill(process.ppid, 'SIGINT')")
  expect(spawnSync(process.execPath, [resolve('scripts/build.js')], { cwd }).status).not.toBe(0)
  expect(readdirSync(join(cwd, 'dist'))).toEqual(['previous'])
})
