import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import process from 'node:process'
import { expect, test } from 'vitest'
import { BIN } from '../../support/processes/command.ts'
import { installNode, OLDEST_NODE } from '../../support/processes/node-versions.ts'
import { temporaryDirectory } from '../../support/storage/layouts.ts'

// Goal: `keymesh start` has as many threads as its node assumes. Only Linux shows them.

const linuxTest = test.runIf(process.platform === 'linux')
const REPORT = `import fs from 'node:fs'
await fs.promises.access('.')
const threads = fs.readdirSync('/proc/self/task').length
console.log(JSON.stringify({ threads, assumed: process.env.UV_THREADPOOL_SIZE ?? '4' }))`

/** Runs the command's launcher with a program that reports the threads in place of the node. */
function launch(node: string, flags: readonly string[], size?: string): unknown {
  const root = temporaryDirectory()
  cpSync(dirname(BIN), join(root, 'bin'), { recursive: true })
  mkdirSync(join(root, 'dist/cli'), { recursive: true })
  writeFileSync(join(root, 'package.json'), '{ "type": "module" }')
  writeFileSync(join(root, 'dist/cli/hang-up.js'), 'export const nodeIgnoresHangUp = () => false')
  writeFileSync(join(root, 'dist/cli/run-bundle.js'), REPORT)
  const env = { ...process.env, UV_THREADPOOL_SIZE: size }
  const args = [...flags, join(root, 'bin/keymesh.js'), 'start']
  return JSON.parse(execFileSync(node, args, { env, encoding: 'utf8' }))
}

linuxTest('the oldest Node.js and this one get 16 threads', async () => {
  for (const node of [await installNode(OLDEST_NODE), process.execPath])
    expect(launch(node, [])).toEqual(launch(node, [], '16'))
})

linuxTest('a node knows that a preloaded module has started the default pool', () => {
  const flags = ['--import', 'data:text/javascript,await (await import("fs")).promises.access(".")']
  expect(launch(process.execPath, flags)).toEqual(launch(process.execPath, flags, '4'))
})
