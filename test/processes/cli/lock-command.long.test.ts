import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import process from 'node:process'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { runCommand, spawnCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

// `keymesh lock` must hold the lock as long as any process of its command is running.

const BIN = fileURLToPath(new URL('../../../bin/keymesh.js', import.meta.url))
const sandbox = new NodeSandbox()
let url = ''
let environment: Readonly<Record<string, string>> = {}

beforeAll(async () => {
  const node = sandbox.start('node', ['--bootstrap', '--partitions', '4'])
  url = await node.ready(READY_MS_MAX)
  environment = { KEYMESH_SEED: await node.listening() }
})
afterAll(() => sandbox[Symbol.asyncDispose]())

/** Writes a script that runs `work` in an orphaned background process. */
function script(name: string, work: string): { readonly file: string; worker(): Promise<number> } {
  const pidFile = join(sandbox.directory, `${name}.pid`)
  const file = join(sandbox.directory, `${name}.sh`)
  writeFileSync(file, `ulimit -c 0\n(sh -c 'echo $$ > ${pidFile}; ${work}' &)\nsleep 41\n`)
  const read = (): string => (existsSync(pidFile) ? readFileSync(pidFile, 'utf8').trim() : '')
  return {
    file,
    worker: async () => {
      await expect.poll(read).toMatch(/^\d+$/)
      const pid = Number(read())
      onTestFinished(() => {
        if (isAlive(pid)) process.kill(pid, 'SIGKILL')
      })
      return pid
    }
  }
}

/** A zombie process does not count as alive. */
function isAlive(pid: number): boolean {
  try {
    return !/^State:\s+[ZX]/m.test(readFileSync(`/proc/${pid}/status`, 'utf8'))
  } catch {
    return false
  }
}

async function isHeld(key: string): Promise<boolean> {
  const response = await fetch(`${url}/v1/locks/${key}`)
  return ((await response.json()) as { readonly held: boolean }).held
}

/** The TTL outlasts scheduling delays on a busy machine. */
function lock(key: string, ...command: string[]): ChildProcess {
  const child = spawnCommand(['lock', key, '--ttl', '30s', '--', ...command], { environment })
  onTestFinished(() => void child.kill('SIGKILL'))
  return child
}

test.each([
  ['SIGTERM', 143],
  ['SIGINT', 130],
  ['SIGHUP', 129],
  ['SIGQUIT', 131]
] as const)('%s terminates all processes of the command', async (signal, exitCode) => {
  const { file, worker } = script(signal, 'exec sleep 42')
  const child = lock(signal, 'sh', file)
  const pid = await worker()
  child.kill(signal)
  expect(await once(child, 'exit')).toEqual([exitCode, null])
  expect(isAlive(pid)).toBe(false)
  expect(await isHeld(signal)).toBe(false)
})

test('the lock is held until the last process has exited', async () => {
  const done = join(sandbox.directory, 'done')
  const onTerm = `while [ ! -e ${done} ]; do sleep 0.05; done; exit`
  const work = `trap "${onTerm}" TERM; while :; do sleep 0.05; done`
  const { file, worker } = script('slow', work)
  const child = lock('slow', 'sh', file)
  const pid = await worker()
  child.kill('SIGTERM')
  let stderr = ''
  for await (const chunk of child.stderr ?? []) {
    stderr += String(chunk)
    if (stderr.includes('keymesh: processes started by sh are still running')) break
  }
  expect([isAlive(pid), await isHeld('slow')]).toEqual([true, true])
  writeFileSync(done, '')
  expect(await once(child, 'exit')).toEqual([143, null])
  expect([isAlive(pid), await isHeld('slow')]).toEqual([false, false])
})

test('losing the lock terminates all processes of the command', async () => {
  const { file, worker } = script('lost', 'exec sleep 42')
  const child = lock('lost', 'sh', file)
  const pid = await worker()
  const { token } = (await (await fetch(`${url}/v1/locks/lost`)).json()) as { token: number }
  await fetch(`${url}/v1/locks/lost?token=${token}`, { method: 'DELETE' })
  expect(await once(child, 'exit')).toEqual([143, null])
  expect(isAlive(pid)).toBe(false)
})

test('if `keymesh lock` is killed, the command ends before the lock expires', async () => {
  const { file, worker } = script('killed', 'trap "" TERM; while :; do sleep 0.05; done')
  const child = lock('killed', 'sh', file)
  const pid = await worker()
  child.kill('SIGKILL')
  await expect.poll(() => isAlive(pid)).toBe(false)
  expect(await isHeld('killed')).toBe(true)
})

/** A module that kills `keymesh lock` as soon as it has started its command. */
const KILL_AT_START = `
  const { prototype } = require('node:child_process').ChildProcess
  const { spawn } = prototype
  prototype.spawn = function (options) {
    const isCommand = options.stdio === 'inherit'
    spawn.call(this, options)
    if (isCommand) process.kill(process.pid, 'SIGKILL')
  }`

test.for(['detached', 'attached'])('a kill at the start ends the %s command', async (key) => {
  const preload = join(sandbox.directory, 'kill-at-start.cjs')
  writeFileSync(preload, KILL_AT_START)
  const { file, worker } = script(key, 'exec sleep 42')
  const command = `sh -c 'trap "" TERM; exec sh ${file}'`
  const line = `${process.execPath} -r ${preload} ${BIN} lock ${key} --ttl 30s -- ${command}`
  if (key === 'attached') inTerminal(`${line}; sleep 41`)
  else spawn('sh', ['-c', line], { env: { ...process.env, ...environment }, detached: true })
  const pid = await worker()
  await expect.poll(() => isAlive(pid)).toBe(false)
  expect(await isHeld(key)).toBe(true)
})

/** Runs `line` in a pseudo-terminal that receives the child's standard input as keystrokes. */
function inTerminal(line: string): ChildProcess {
  const child = spawn('script', ['-qec', line, '/dev/null'], {
    env: { ...process.env, ...environment, SHELL: '/bin/sh' }
  })
  onTestFinished(() => void child.kill('SIGKILL'))
  return child
}

test('the command can read from the terminal, and Ctrl-C terminates it', async () => {
  const { file, worker } = script('terminal', 'exec sleep 42')
  const promptScript = join(sandbox.directory, 'asks.sh')
  writeFileSync(promptScript, `read -r word </dev/tty; echo "got $word"; exec sh ${file}\n`)
  const child = inTerminal(`${process.execPath} ${BIN} lock terminal -- sh ${promptScript}`)
  child.stdin?.write('secret\n')
  let text = ''
  child.stdout?.on('data', (chunk: Buffer) => {
    text += String(chunk)
  })
  const pid = await worker()
  await expect.poll(() => text).toContain('got secret')
  child.stdin?.write('\x03')
  expect(await once(child, 'exit')).toEqual([130, null])
  expect(isAlive(pid)).toBe(false)
  expect(await isHeld('terminal')).toBe(false)
})

test('nohup protects both a locked command and a node from SIGHUP', async () => {
  const { file, worker } = script('nohup', 'exec sleep 42')
  const out = join(sandbox.directory, 'nohup.out')
  const data = join(sandbox.directory, 'kept')
  const free = '--listen /ip4/127.0.0.1/tcp/0 --http 127.0.0.1:0'
  const lines = [
    `nohup ${process.execPath} ${BIN} lock nohup -- sh ${file} >${out} 2>&1 & echo $!`,
    `nohup ${process.execPath} ${BIN} start --data ${data} ${free} 2>${out}.log >&2 & echo $!; wait`
  ]
  const bash = spawn('bash', ['-c', lines.join('\n')], { env: { ...process.env, ...environment } })
  let pids: number[] = []
  bash.stdout.on('data', (chunk: Buffer) => {
    pids = [...pids, ...String(chunk).trim().split('\n').map(Number)]
  })
  onTestFinished(() => {
    for (const pid of pids) if (isAlive(pid)) process.kill(pid, 'SIGKILL')
  })
  const work = await worker()
  await expect.poll(() => readFileSync(`${out}.log`, 'utf8')).toContain('listening')
  const [command = 0, node = 0] = pids
  for (const pid of [command, node, work]) process.kill(pid, 'SIGHUP')
  // If the node logs SIGTERM as the reason for stopping, it ignored the earlier SIGHUP.
  process.kill(node, 'SIGTERM')
  await expect.poll(() => isAlive(node)).toBe(false)
  expect(readFileSync(`${out}.log`, 'utf8')).toContain('"signal":"SIGTERM"')
  expect([isAlive(command), isAlive(work), await isHeld('nohup')]).toEqual([true, true, true])
  process.kill(command, 'SIGTERM')
  await once(bash, 'exit')
  expect(isAlive(work)).toBe(false)
})

test('a signal reaches a worker in another process group', async () => {
  const { file, worker } = script('group', 'exec sleep 42')
  const child = lock('group', 'sh', '-c', `timeout 40 sh ${file}; true`)
  const pid = await worker()
  child.kill('SIGTERM')
  await once(child, 'exit')
  expect(isAlive(pid)).toBe(false)
})

test('if a signal kills the script, its worker exits before the release', async () => {
  const { file, worker } = script('orphan', 'kill $SCRIPT; exec sleep 42')
  const exited = once(lock('orphan', 'sh', '-c', `SCRIPT=$$ exec sh ${file}`), 'exit')
  const pid = await worker()
  expect(await exited).toEqual([143, null])
  expect(isAlive(pid)).toBe(false)
})

test('if `keymesh lock` is killed on a terminal, the worker is terminated', async () => {
  const { file, worker } = script('tty', 'sleep 1; kill -9 $LOCK; exec sleep 42')
  const command = `sh -c 'LOCK=$PPID exec sh ${file}'`
  inTerminal(`${process.execPath} ${BIN} lock tty --ttl 30s -- ${command}; sleep 41`)
  const pid = await worker()
  await expect.poll(() => isAlive(pid)).toBe(false)
  expect(await isHeld('tty')).toBe(true)
})

test('nohup protects the worker even if the shell does not set $_', async () => {
  const { file, worker } = script('dash', 'exec sleep 42')
  const child = spawn('nohup', [process.execPath, BIN, 'lock', 'dash', '--', 'sh', file], {
    env: { ...process.env, ...environment, _: '/bin/dash' },
    stdio: 'ignore'
  })
  await worker()
  child.kill('SIGHUP')
  child.kill('SIGTERM')
  expect(await once(child, 'exit')).toEqual([143, null])
})

test('--value lasts as long as the command, and --status shows a semaphore', async () => {
  const run = async (...args: string[]) => {
    const { code, stdout } = await runCommand(args, { environment })
    return [code, stdout.toString().trim()]
  }
  const inside = ['--', process.execPath, BIN]
  expect(await run('lock', 'v', '--value', 'here', ...inside, 'get', 'v')).toEqual([0, 'here'])
  expect(await run('get', 'v')).toEqual([1, ''])
  const script =
    '"$@" delete v >/dev/null; for i in 1 2 3 4 5; do "$@" get v && exit; sleep 1; done'
  const deleting = ['--', 'sh', '-c', script, 'sh', process.execPath, BIN]
  expect(await run('lock', 'v', '--value', 'back', '--ttl', '3s', ...deleting)).toEqual([0, 'back'])
  const status = ['lock', 's', '--status']
  const held = expect.stringMatching(/^held by "Ada" with token .* holders: 1 of 3, waiting: 0$/)
  expect(await run('lock', 's', '--limit', '3', '--owner', 'Ada', ...inside, ...status)).toEqual([
    0,
    held
  ])
  expect(await run(...status)).toEqual([1, 'free'])
  expect(await run('lock', 's', '--limit', '3', '--value', 'x', '--', 'true')).toEqual([2, ''])
  expect(await run(...status, '--ttl', '1s')).toEqual([2, ''])
})

test('over HTTP, a key is leased to a place of a semaphore', async () => {
  const send = async (method: string, path: string, init: RequestInit = {}) => {
    const response = await fetch(`${url}/v1/${path}`, { method, ...init })
    return { status: response.status, ...((await response.json()) as { token?: number }) }
  }
  const take = (body: object) => send('POST', 'locks/http', { body: JSON.stringify(body) })
  const { token } = await take({ limit: 1 })
  const refused = [{ limit: 1, wait: 0 }, { limit: 2 }, { limit: 1, shared: false }, { limit: 0 }]
  expect((await Promise.all(refused.map(take))).map(({ status }) => status)).toEqual([
    409, 400, 400, 400
  ])
  expect(await send('GET', 'locks/http')).toMatchObject({ limit: 1, holders: 1 })
  const headers = { 'keymesh-fence-key': 'http', 'keymesh-fence-token': String(token) }
  const put = async (key: string, sent: Record<string, string>) =>
    (await send('PUT', `kv/${key}?lease=true`, { headers: sent, body: '{}' })).status
  expect([await put('http', {}), await put('other', headers)]).toEqual([400, 400])
  const keys = ['http', '%7Bhttp%7Donce']
  expect(await put('http', headers)).toBe(200)
  expect(await put('%7Bhttp%7Donce', { ...headers, 'idempotency-key': 'lease' })).toBe(200)
  const read = () => Promise.all(keys.map(async (key) => (await send('GET', `kv/${key}`)).status))
  expect(await read()).toEqual([200, 200])
  await send('DELETE', `locks/http?token=${token}`)
  expect([await read(), await put('http', headers)]).toEqual([[404, 404], 412])
})
