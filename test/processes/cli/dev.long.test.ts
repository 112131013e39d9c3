import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync
} from 'node:fs'
import { createServer } from 'node:net'
import { join, resolve } from 'node:path'
import process from 'node:process'
import { afterAll, beforeEach, expect, test } from 'vitest'
import { NodeSandbox } from '../../support/processes/harness.ts'

// Runs `keymesh dev` in a project that has the package installed, and runs the examples it prints.

const ROOT = resolve(import.meta.dirname, '../../..')
const BIN = join(ROOT, 'bin', 'keymesh.js')

const sandbox = new NodeSandbox()
const started: ChildProcess[] = []
let folder = ''
let folders = 0

beforeEach(() => {
  folder = join(sandbox.directory, `folder-${++folders}`)
  mkdirSync(join(folder, 'node_modules'), { recursive: true })
  symlinkSync(ROOT, join(folder, 'node_modules', 'keymesh'), 'junction')
})
afterAll(async () => {
  for (const child of started) {
    if (child.exitCode === null && child.signalCode === null) {
      child.kill('SIGKILL')
      await once(child, 'exit')
    }
  }
  await sandbox[Symbol.asyncDispose]()
})

const ENVIRONMENT = Object.fromEntries(
  Object.entries(process.env).filter(([name]) => !/^KEYMESH_(?!WARM_UP$)/.test(name))
)

/** A `keymesh dev` process in `folder`, with its captured output. */
class DevProcess {
  readonly child: ChildProcess
  stdout = ''
  stderr = ''
  readonly #closed: Promise<unknown[]>

  constructor(...args: readonly string[]) {
    this.child = spawn(process.execPath, [BIN, 'dev', ...args], {
      cwd: folder,
      env: ENVIRONMENT,
      detached: true,
      stdio: ['ignore', 'pipe', 'pipe']
    })
    started.push(this.child)
    this.#closed = once(this.child, 'close')
    this.child.stdout?.on('data', (chunk: Buffer) => {
      this.stdout += chunk.toString()
    })
    this.child.stderr?.on('data', (chunk: Buffer) => {
      this.stderr += chunk.toString()
    })
  }

  /** Waits until the store is ready and returns the standard output. */
  async ready(): Promise<string> {
    const hasEnded = (): boolean => this.stdout !== '' || this.child.exitCode !== null
    await expect.poll(() => hasEnded() || this.stderr, { timeout: 60_000 }).toBe(true)
    expect(this.stdout, this.stderr).not.toBe('')
    return this.stdout
  }

  async exited(): Promise<unknown> {
    return (await this.#closed)[0]
  }

  async stop(): Promise<unknown> {
    this.child.kill('SIGINT')
    return await this.exited()
  }
}

const lines = (text: string, pattern: RegExp): string[] => text.match(pattern) ?? []
const run = (line: string): string =>
  execFileSync('sh', ['-c', line], { cwd: folder, stdio: ['ignore', 'pipe', 'ignore'] }).toString()
const git = (...args: readonly string[]): string =>
  execFileSync('git', args, { cwd: folder }).toString()

function program(text: string): string {
  const code = text.slice(text.indexOf('import '), text.indexOf('await kv.close()'))
  writeFileSync(join(folder, 'hello.mjs'), `${code}await kv.close()\n`)
  return execFileSync(process.execPath, ['hello.mjs'], { cwd: folder }).toString()
}

test('the printed examples work, and the data persists and is ignored by git', async () => {
  git('init', '--quiet')
  const first = new DevProcess()
  const text = await first.ready()
  const curls = lines(text, /^ {2}curl .*$/gm)
  expect(curls.map(run)).toEqual([expect.stringContaining('"revision":1'), 'hello'])
  expect(program(text)).toBe("{ name: 'Ada' }\n")
  expect(git('status', '--short', '--untracked-files=all')).not.toContain('keymesh-data')

  const second = new DevProcess()
  expect(await second.exited()).toBe(1)
  expect(second.stderr).toMatch(
    /^keymesh: keymesh is already running on \.\/keymesh-data; .*--data directory\n$/
  )
  expect(await first.stop()).toBe(0)
  expect(first.stderr).toBe('')

  const again = new DevProcess('--json')
  const { http, seeds, nodes } = JSON.parse(await again.ready())
  expect(await (await fetch(`${http}/v1/kv/greeting`)).text()).toBe('hello')
  expect([seeds.length, nodes.length, nodes[0].pid]).toEqual([1, 1, again.child.pid])
  await again.stop()
})

test('a busy default port is avoided, and a busy explicit port is an error', async () => {
  const other = createServer()
  // The test also works if another process already uses the default port.
  other.once('error', () => {})
  other.listen(8101, '127.0.0.1')
  await Promise.race([once(other, 'listening'), once(other, 'error')])
  const free = new DevProcess('--json')
  const { http } = JSON.parse(await free.ready())
  expect(http).not.toBe('http://127.0.0.1:8101')
  expect((await fetch(`${http}/readyz`)).status).toBe(200)

  const taken = new DevProcess('--data', 'other', '--http', http.slice('http://'.length))
  expect(await taken.exited()).toBe(1)
  expect(taken.stderr).toMatch(
    /^keymesh: cannot listen on 127\.0\.0\.1:\d+: the address is in use\n$/
  )
  const json = new DevProcess('--data', 'other', '--http', http.slice('http://'.length), '--json')
  expect(await json.exited()).toBe(1)
  expect(JSON.parse(json.stdout)).toMatchObject({ error: { code: 'unavailable', retryable: true } })
  expect(json.stderr).toBe('')
  await free.stop()
  other.close()
})

function isAlive({ pid }: { readonly pid: number }): boolean {
  try {
    return process.kill(pid, 0)
  } catch {
    return false
  }
}

test('three nodes tolerate a killed node, which can be restarted', async () => {
  const first = new DevProcess()
  run(lines(await first.ready(), /^ {2}curl -X .*$/gm)[0] ?? '')
  await first.stop()

  const grown = new DevProcess('--nodes', '3')
  const text = await grown.ready()
  expect(text).toMatch(/^3 nodes are running/)
  await expect.poll(() => grown.stdout, { timeout: 100_000 }).toMatch(/^ {2}kill .*$/m)
  run(lines(grown.stdout, /^ {2}kill .*$/gm)[0] ?? '')
  await expect.poll(() => grown.stderr).toMatch(/^keymesh: to start it again: npx keymesh start /m)
  expect(grown.stderr).toContain(
    'node 3 exited: its exit status is SIGKILL; the others keep serving'
  )
  const [write = '', read = ''] = lines(text, /^ {2}curl .*$/gm)
  expect(run(read)).toBe('hello')
  expect(run(write)).toContain('"revision":2')

  const [, words = ''] = /npx keymesh (start .*)/.exec(grown.stderr) ?? []
  const restarted = spawn(process.execPath, [BIN, ...words.split(' ')], {
    cwd: folder,
    env: ENVIRONMENT,
    detached: true,
    stdio: ['ignore', 'pipe', 'ignore']
  })
  started.push(restarted)
  await once(restarted.stdout, 'data')
  restarted.kill('SIGINT')
  await once(restarted, 'exit')
  process.kill(Number(/node 2 .* pid (\d+)/.exec(text)?.[1]), 'SIGKILL')
  await expect.poll(() => grown.stderr).toContain('node 2 exited')
  expect(grown.stderr).toContain('node 2 exited: its exit status is SIGKILL; some or all keys are')
  expect(await grown.stop()).toBe(0)

  const fewer = new DevProcess('--nodes', '1')
  expect(await fewer.exited()).toBe(2)
  expect(fewer.stderr).toMatch(/holds a cluster of 3 nodes, which cannot run with 1; omit --nodes/)
  const same = new DevProcess('--json')
  const { nodes } = JSON.parse(await same.ready())
  expect(nodes.length).toBe(3)
  // The other nodes exit even if their parent is killed.
  same.child.kill('SIGKILL')
  await expect.poll(() => nodes.some(isAlive)).toBe(false)
  // Copying every partition to two nodes is slow on a busy machine.
}, 300_000)

test('an interrupted start exits silently, and the next start works', async () => {
  const files = ['.gitignore', 'node.key', 'format']
  for (const file of files) {
    const dev = new DevProcess('--nodes', '2', '--data', `data-${file}`)
    const path = join(folder, `data-${file}`, file)
    await expect.poll(() => existsSync(path), { interval: 2, timeout: 60_000 }).toBe(true)
    expect(await dev.stop()).toBe(0)
    expect([dev.stdout, dev.stderr]).toEqual(['', ''])
  }
  const dev = new DevProcess('--data', `data-${files[1]}`)
  await dev.ready()
  await dev.stop()
})

test('invalid options are rejected before anything is written', async () => {
  writeFileSync(join(folder, 'app.js'), '')
  const refused: readonly (readonly [args: readonly string[], line: RegExp])[] = [
    [
      ['--data', '.'],
      /^keymesh: data: \. contains other files \(.*\); use a new or empty directory/
    ],
    [['--nodes', '0'], /^keymesh: nodes: must be from 1 to 9, not 0\n$/],
    [['--nodes', '10'], /^keymesh: nodes: must be from 1 to 9, not 10\n$/],
    [['--http', '0.0.0.0:8101'], /^keymesh: http: keymesh dev listens only on loopback/],
    [['--http', 'x'], /^keymesh: http: must be HOST:PORT/]
  ]
  for (const [args, line] of refused) {
    const dev = new DevProcess(...args)
    expect(await dev.exited(), args.join(' ')).toBe(2)
    expect(dev.stderr).toMatch(line)
    expect(existsSync(join(folder, 'keymesh-data'))).toBe(false)
  }
  expect(readFileSync(join(folder, 'app.js'), 'utf8')).toBe('')
})

test('Ctrl-C during the start, which also reaches other nodes, exits silently', async () => {
  const dev = new DevProcess('--nodes', '3', '--listen', '127.0.0.1:0', '--http', 'off')
  const path = join(folder, 'keymesh-data', '.gitignore')
  await expect.poll(() => existsSync(path), { interval: 2, timeout: 60_000 }).toBe(true)
  process.kill(-Number(dev.child.pid), 'SIGINT')
  expect([await dev.exited(), dev.stderr]).toEqual([0, ''])
})

test('a new cluster keeps deleted values, until its history is turned off', async () => {
  const flags = '--json --data data --http 127.0.0.1:0 --redis off --listen /ip4/127.0.0.1/tcp/0'
  let node = { http: '', seeds: [''] }
  const start = async (): Promise<DevProcess> => {
    const dev = new DevProcess(...flags.split(' '))
    node = JSON.parse(await dev.ready())
    return dev
  }
  const keymesh = (words: string) =>
    run(`'${process.execPath}' '${BIN}' ${words} --seed ${node.seeds[0]}`)
  const metrics = async () => await (await fetch(`${node.http}/metrics`)).text()
  const secret = randomBytes(12).toString('hex')
  const filesWithSecret = () =>
    readdirSync(join(folder, 'data'), { recursive: true, withFileTypes: true })
      .filter(
        (one) => one.isFile() && readFileSync(join(one.parentPath, one.name)).includes(secret)
      )
      .map(({ name }) => name)
  const values = { small: secret, large: secret.padEnd(50_000), kept: 'x'.repeat(900_000) }

  const first = await start()
  for (const [key, body] of Object.entries(values))
    await fetch(`${node.http}/v1/kv/${key}`, { method: 'PUT', body })
  expect(keymesh('status')).toMatch(
    /^history {5}9\d\d KiB since \S+Z; at most 1d, and 1GiB per log$/m
  )
  expect(await metrics()).toMatch(/^keymesh_history_bytes 95\d{4}$/m)
  await first.stop()
  expect(filesWithSecret()).not.toEqual([])

  const second = await start()
  for (const key of ['small', 'large'])
    await fetch(`${node.http}/v1/kv/${key}`, { method: 'DELETE' })
  keymesh('cluster set history 0')
  await expect
    .poll(metrics, { timeout: 60_000, interval: 500 })
    .toMatch(/^keymesh_history_erasing 0$/m)
  await second.stop()
  expect(filesWithSecret()).toEqual([])

  const third = await start()
  expect(keymesh('status')).not.toContain('history')
  expect(keymesh('get kept').trim()).toBe(values.kept)
  await third.stop()
})
