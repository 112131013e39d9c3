import { spawnSync } from 'node:child_process'
import process from 'node:process'
import { expect, test } from 'vitest'
import { realClock, realTimers, systemRandom } from '../../../../src/base/platform/system.ts'
import { createCallContext } from '../../../../src/client/operations/call-context.ts'
import {
  CallbackContext,
  enclosingCallback
} from '../../../../src/client/operations/callback-context.ts'

const MODULE = new URL('../../../../src/client/operations/callback-context.ts', import.meta.url)
const PROGRAM = `
  const { CallbackContext } = await import('${MODULE}')
  const context = new CallbackContext({ onUnhandled: (error) => console.log(error.message) })
  context.run(() => void Promise.reject(new Error('seen')))
  setImmediate(() => context.stopObserving())`

test.each([
  ['', '--unhandled-rejections=warn', 0],
  ['--unhandled-rejections none', '--no-deprecation', 0],
  ['--unhandled-rejections=warn', '--unhandled-rejections=throw', 1],
  ['', '--unhandled-rejections=strict', 1],
  ['', '--unhandled-rejections=warn-with-error-code', 1],
  ['--unhandled_rejections="none"', '--no-deprecation', 0]
])('a callback learns of a rejection with NODE_OPTIONS "%s" and %s', (NODE_OPTIONS, flag, code) => {
  const args = [flag, '--input-type=module', '--eval', PROGRAM]
  const run = spawnSync(process.execPath, args, { env: { NODE_OPTIONS }, encoding: 'utf8' })
  expect([run.stdout, run.status], run.stderr).toEqual(['seen\n', code])
})

test('a callback learns of a rejection if a listener was added during another callback', () => {
  const program = `
    const { CallbackContext: Earlier } = await import('${MODULE}')
    new Earlier({ onUnhandled() {} })
    process.on('unhandledRejection', () => {})
    ${PROGRAM}`
  const args = ['--input-type=module', '--eval', program]
  expect(spawnSync(process.execPath, args, { encoding: 'utf8' }).stdout).toBe('seen\n')
})

test('the mode warn-with-error-code still prints the rejection', () => {
  const args = ['--unhandled-rejections=warn-with-error-code', '--input-type=module', '-e', PROGRAM]
  const { stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' })
  expect(stderr).toContain('UnhandledPromiseRejectionWarning: Error: seen')
})

test("the client's timers and requests do not inherit the callback that starts them", async () => {
  const context = createCallContext({
    call: (_operation, _options, done) => realTimers.after(0, done as () => void),
    clock: realClock,
    timers: realTimers,
    random: systemRandom()
  })
  const starts: readonly ((done: () => void) => unknown)[] = [
    (done) => setTimeout(done),
    (done) => context.timers.soon(done),
    (done) => context.timers.after(0, done),
    (done) => context.call({ kind: 'await-map' }, { timeoutMs: 1 }, done)
  ]
  const callback = new CallbackContext({ context, onUnhandled: () => {} })
  const inherits = (start: (typeof starts)[number]) =>
    new Promise((resolve) => start(() => resolve(enclosingCallback(context) !== undefined)))
  const results = await Promise.all(starts.map((start) => callback.run(inherits, start)))
  callback.stopObserving()
  expect(results).toEqual([true, false, false, false])
})
