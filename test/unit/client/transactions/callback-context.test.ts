import { spawnSync } from 'node:child_process'
import process from 'node:process'
import { expect, test } from 'vitest'

const MODULE = new URL('../../../../src/client/transactions/callback-context.ts', import.meta.url)
const PROGRAM = `
  const { CallbackContext } = await import('${MODULE}')
  const context = new CallbackContext({ onUnhandled: (error) => console.log(error.message) })
  context.run(() => void Promise.reject(new Error('seen')))
  setImmediate(() => context.end())`

test.each([
  ['', '--unhandled-rejections=warn', 0],
  ['--unhandled-rejections none', '--no-deprecation', 0],
  ['--unhandled-rejections=warn', '--unhandled-rejections=throw', 1]
])('a callback learns of a rejection with NODE_OPTIONS "%s" and %s', (NODE_OPTIONS, flag, code) => {
  const args = [flag, '--input-type=module', '--eval', PROGRAM]
  const run = spawnSync(process.execPath, args, { env: { NODE_OPTIONS }, encoding: 'utf8' })
  expect([run.stdout, run.status], run.stderr).toEqual(['seen\n', code])
})
