import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { join, resolve } from 'node:path'
import process from 'node:process'
import { afterAll, expect, test } from 'vitest'
import { NodeSandbox } from '../../support/processes/harness.ts'

// On a terminal, `keymesh start` logs plain text and ends with the next steps for the user. The
// `script` command provides the terminal.

const BIN = resolve(import.meta.dirname, '../../../bin/keymesh.js')
const FREE = ['--listen', '/ip4/127.0.0.1/tcp/0', '--http', '127.0.0.1:0']

const sandbox = new NodeSandbox()
const started: ChildProcess[] = []
afterAll(async () => {
  for (const child of started) {
    if (child.exitCode === null && child.signalCode === null) {
      child.kill('SIGKILL')
      await once(child, 'exit')
    }
  }
  await sandbox[Symbol.asyncDispose]()
})

/** Returns the terminal output up to `last`, and the output after Ctrl-C. */
async function onTerminal(
  data: string,
  {
    args,
    last,
    environment = {}
  }: {
    readonly args: readonly string[]
    readonly last: RegExp
    readonly environment?: Readonly<Record<string, string>>
  }
): Promise<readonly [before: string, after: string]> {
  const words = [process.execPath, BIN, 'start', '--data', join(sandbox.directory, data)]
  const line = [...words, ...FREE, ...args].map((word) => `'${word}'`).join(' ')
  // Node.js also turns colours off if CI is set.
  const { NO_COLOR: _, FORCE_COLOR: __, CI: ___, ...own } = process.env
  const child = spawn('script', ['-qec', `exec ${line}`, '/dev/null'], {
    env: { ...own, TERM: 'xterm-256color', ...environment },
    stdio: 'pipe'
  })
  started.push(child)
  let text = ''
  child.stdout.on('data', (chunk: Buffer) => {
    text += chunk.toString().replaceAll('\r\n', '\n')
  })
  await expect.poll(() => text, { timeout: 60_000 }).toMatch(last)
  const before = text
  child.stdin.write('\u0003')
  await once(child, 'close')
  return [before, text.slice(before.length)]
}

const LOG_LINE = /^\d\d:\d\d:\d\d (INFO |WARN ) [a-z]/

test('a ready node prints usage examples after its log', async () => {
  const use = {
    args: ['--bootstrap'],
    last: /await kv\.close\(\)\n$/,
    environment: { NO_COLOR: '1' }
  }
  const [before, after] = await onTerminal('serves', use)
  const log = before.slice(0, before.indexOf('ready: http=')).trimEnd().split('\n')
  for (const line of log) expect(line).toMatch(LOG_LINE)
  expect(log.length).toBeGreaterThan(3)
  expect(before).toMatch(
    /INFO {2}ready\n\nConsole: http.*\/ui\/\n\nWrite, then read:\n {2}curl -X PUT .*\n {2}curl /
  )
  expect(before).toMatch(/curl -X PUT http:.*\n {2}curl http/)
  expect(after).toMatch(/INFO {2}stopping: signal SIGINT\n.* INFO {2}stopped\n$/)
})

test('a node without a cluster prints a coloured warning and the next steps', async () => {
  const [before] = await onTerminal('alone', { args: [], last: /--seed ADDRESS .*\n$/ })
  expect(before).toContain('\u001b[33mWARN \u001b[0m node belongs to no cluster: use --seed')
  expect(before).toMatch(
    /This node belongs to no cluster.*\n {2}keymesh start --bootstrap .*\n.*\n$/
  )
})
