import { spawn } from 'node:child_process'
import { once } from 'node:events'
import process from 'node:process'
import { text } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'
import { expect, onTestFinished, test } from 'vitest'

const RUN = fileURLToPath(new URL('../../real-size/run.ts', import.meta.url))

test('all data equals the model after compactions, a move, a kill and a restore', async () => {
  const child = spawn(process.execPath, ['--no-warnings', RUN, '--short'], { stdio: 'pipe' })
  onTestFinished(() => void child.kill('SIGTERM'))
  const [[code], ...output] = await Promise.all([
    once(child, 'close'),
    text(child.stdout),
    text(child.stderr)
  ])
  expect(code, output.join('')).toBe(0)
  expect(output[0]).toMatch(/^no anomaly in [1-9]\d{3,} reads of items/m)
}, 240_000)
